package main

import (
	"github.com/distrifs/distrifs/cmd/distrifs/internal/backup"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/local"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/security"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/setup"
)

// The commands that run servers or read their directories, and so need Linux.
var (
	upCommand      = local.UpCommand
	downCommand    = local.DownCommand
	setupCommand   = setup.Command
	initCommand    = security.InitCommand
	backupCommand  = backup.Command
	restoreCommand = backup.RestoreCommand
)
