// Package wordfile encodes small checksummed files of integers. All numbers are little-endian.
//
//	magic   names the kind of file and ends in its format version
//	words   any number of u64
//	u32     CRC-32C of everything before it
package wordfile
