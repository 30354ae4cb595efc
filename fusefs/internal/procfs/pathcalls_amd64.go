package procfs

import "golang.org/x/sys/unix"

// widePathCalls count only for code beyond 4 GiB: the number of rmdir is that of oldlstat on i386.
var widePathCalls = []int{unix.SYS_RMDIR}

var legacyPathCalls = []int{
	unix.SYS_OPEN, unix.SYS_CREAT, unix.SYS_MKDIR, unix.SYS_SYMLINK, unix.SYS_LINK,
	unix.SYS_UNLINK, unix.SYS_RENAME, unix.SYS_RENAMEAT, unix.SYS_ACCESS,
}

var legacyLookups = []int{
	unix.SYS_NEWFSTATAT, unix.SYS_STAT, unix.SYS_LSTAT, unix.SYS_OPEN, unix.SYS_CREAT, unix.SYS_ACCESS,
	unix.SYS_UNLINK, unix.SYS_RMDIR, unix.SYS_RENAME, unix.SYS_RENAMEAT, unix.SYS_CHMOD, unix.SYS_CHOWN, unix.SYS_LCHOWN,
}

var legacyCreations = []int{unix.SYS_MKDIR, unix.SYS_MKNOD, unix.SYS_SYMLINK, unix.SYS_LINK}

var legacyQueryCalls = []int{unix.SYS_FSTAT, unix.SYS_NEWFSTATAT}

var legacyChownCalls = []int{unix.SYS_CHOWN, unix.SYS_LCHOWN}

var legacyRenameCalls = []int{unix.SYS_RENAME, unix.SYS_RENAMEAT}

// compatRenameCalls are rename, renameat and renameat2 on i386.
var compatRenameCalls = []int{38, 302, 353}

// compatHandleCalls is open_by_handle_at on i386.
var compatHandleCalls = []int{342}
