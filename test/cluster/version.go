package cluster

import "path/filepath"

// UseBinaries makes later launches take the program from dir, to run another version.
func (p *Process) UseBinaries(dir string) {
	p.program = filepath.Join(dir, filepath.Base(p.program))
}
