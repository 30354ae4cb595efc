package clusterdir

// The address of the cluster that `distrifs up` starts without flags.
const (
	DefaultPort   = 9420
	DefaultMaster = "127.0.0.1:9420"
)
