// Package storetest gives tests a real store on an in-memory disk. It works under
// testing/synctest.
package storetest
