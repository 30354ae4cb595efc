package inspect

func (d *findings) checkMachine() {
	d.pass("kernel", "Mounts need Linux; the file commands and the SDK work here.")
}
