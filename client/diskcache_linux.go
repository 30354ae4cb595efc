package client

import "github.com/distrifs/distrifs/internal/disk"

var localDisk = disk.OS
