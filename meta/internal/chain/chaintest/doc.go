// Package chaintest gives tests a chain.Manager on a nodetest.Cluster.
package chaintest
