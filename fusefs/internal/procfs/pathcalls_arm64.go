package procfs

import "golang.org/x/sys/unix"

var legacyPathCalls = []int{unix.SYS_RENAMEAT}

var widePathCalls, legacyChownCalls []int

var legacyRenameCalls = []int{unix.SYS_RENAMEAT}
