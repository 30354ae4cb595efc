// Package volume implements 'distrifs volume' and 'distrifs quota'. Both check their arguments
// before they contact the cluster, so bad input makes no volume.
package volume
