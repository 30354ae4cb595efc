// Package diagnosis judges a cluster's status: whether the data is safe, what is wrong, and what an
// operator should do. The web page and 'distrifs health' both show its result.
//
// It consists of pure functions. Texts include what peers have stated, so whoever prints them must
// treat them as untrusted. Their length does not grow with the size of the cluster.
package diagnosis
