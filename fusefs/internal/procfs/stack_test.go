package procfs

import "testing"

func TestOnlyTheKernelsPermissionCheckIsRecognized(t *testing.T) {
	const waiting = "[<0>] request_wait_answer+0xd4/0x2a0\n[<0>] fuse_do_getattr+0xe5/0x1c0\n"
	for stack, want := range map[string]bool{
		waiting + "[<0>] fuse_permission+0x2b2/0x310\n[<0>] inode_permission+0xd5/0x190\n": true,
		waiting + "[<0>] fuse_permission+0x2b2/0x310 [fuse]\n":                             true,
		waiting + "[<0>] fuse_getattr+0x3f/0xa0\n[<0>] vfs_statx+0x8c/0x120\n":             false,
		"[<0>] 0xffffffff81000000\n":                                                       false,
		"":                                                                                 false,
	} {
		if got := isPermissionCheck([]byte(stack)); got != want {
			t.Errorf("%q: %v", stack, got)
		}
	}
}
