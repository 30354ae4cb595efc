package procfs

import "golang.org/x/sys/unix"

var legacyPathCalls = []int{unix.SYS_RENAMEAT}

var legacyLookups = []int{unix.SYS_FSTATAT, unix.SYS_RENAMEAT}

var legacyQueryCalls = []int{unix.SYS_FSTAT, unix.SYS_FSTATAT}

var widePathCalls, legacyCreations, legacyChownCalls []int

var legacyRenameCalls = []int{unix.SYS_RENAMEAT}

// compatRenameCalls are rename, renameat and renameat2 on 32-bit ARM.
var compatRenameCalls = []int{38, 329, 382}

// compatHandleCalls is open_by_handle_at on 32-bit ARM.
var compatHandleCalls = []int{371}
