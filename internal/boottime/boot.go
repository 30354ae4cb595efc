package boottime

import (
	"os"
	"strings"
	"sync"
	"time"
)

// BootID identifies the current boot of a Linux machine.
var BootID = sync.OnceValues(func() (string, error) {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(text)), err
})

// Uptime returns the time since the boot, including suspends. It ignores testing/synctest.
func Uptime() time.Duration { return read(clockBoot) }
