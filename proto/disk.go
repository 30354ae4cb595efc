package proto

// DiskFull is the DiskStatus.fault of a healthy disk that has run out of bytes or inodes.
const DiskFull = "full"
