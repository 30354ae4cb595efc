package procfs

import (
	"os"
	"strconv"
	"strings"
)

// FlushesUnasked tells whether a flusher thread that waits for a reply is at work that no sync waits for.
// Work for one filesystem, as that of a sync, bypasses __writeback_inodes_wb (fs-writeback.c: wb_writeback).
// Only the host's root may read the stack.
func FlushesUnasked(thread uint32) Answer {
	stack, _ := os.ReadFile("/proc/" + strconv.FormatUint(uint64(thread), 10) + "/stack")
	return answer(strings.Contains(string(stack), " __writeback_inodes_wb+"), true)
}
