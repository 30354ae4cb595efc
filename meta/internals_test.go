package meta

// RevocationsOf returns what a master gives its chunkservers to keep.
func RevocationsOf(m *Master) []byte { return m.security.Policy().Node.Revocations }
