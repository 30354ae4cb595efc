// Package background checks that the background activity of test/cluster really happens, and that
// programs which overwrite, sync and create files do not notice it.
package background
