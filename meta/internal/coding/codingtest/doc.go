// Package codingtest builds a coding.Manager for the tests of packages that need one.
package codingtest
