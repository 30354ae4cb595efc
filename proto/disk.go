package proto

// DiskFull is the DiskStatus.fault of a healthy disk that has run out of bytes or inodes.
const DiskFull = "full"

// DiskHangs begins the DiskStatus.fault of a disk that does not respond. The reason follows.
const DiskHangs = "hangs:"

// BalanceTolerance is the share of their size by which the usage of chunkservers, and of a
// chunkserver's disks, may differ after a rebalance.
const BalanceTolerance = 0.05

// DiskDecommissioned is the DiskStatus.fault of a working disk that an operator is having drained.
const DiskDecommissioned = "decommissioned"
