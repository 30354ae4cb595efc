//go:build !linux

package client

import "github.com/distrifs/distrifs/internal/disk"

var localDisk disk.FS
