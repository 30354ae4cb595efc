// Package crctest makes test data that a CRC-32C cannot tell apart.
package crctest
