package proto

import "syscall"

const errnoNoAttr = syscall.ENOATTR
