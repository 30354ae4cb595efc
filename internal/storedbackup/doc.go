// Package storedbackup names and orders the backups of the metadata that chunkservers keep. The
// master writes them, a chunkserver stores them without reading them, and 'distrifs restore' finds
// them by their names.
//
// They are in the subdirectory Dir of a data directory, in the format of package meta/backup:
//
//	distrifs-CLUSTER-rRESTORE-sSTART-iINDEX-TIME[-MAC].backup
//
// The parts are those of pb.StoredBackup. The numbers are decimal and padded with zeros, so that a
// listing ends with the newest backup. TIME is in UTC, and MAC is hexadecimal.
package storedbackup
