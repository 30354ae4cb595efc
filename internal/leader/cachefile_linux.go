package leader

import (
	"encoding/json"
	"log/slog"
	"os"
	"sync"

	"github.com/distrifs/distrifs/internal/disk"
)

// cachedMasters is the file of RememberIn. A missing or damaged one only loses the addresses.
type cachedMasters struct {
	Given   string   `json:"given"` // an operator who changes the list overrides the cache
	Learned []string `json:"learned"`
}

// Cached returns the addresses that a Conn with the given list has left in a cache file.
func Cached(file, given string) []string {
	var cached cachedMasters
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &cached) != nil || cached.Given != given {
		return nil
	}
	return cached.Learned
}

// RememberIn is Remember with a cache file, which it keeps current until stop is called. An outdated
// address must not lead to another cluster, so it uses the file only if the Conn knows its cluster or
// its connections are authenticated.
func (c *Conn) RememberIn(file string, authenticated bool, log *slog.Logger) (stop func()) {
	var known Group
	c.mu.Lock()
	known.Cluster = c.cluster
	c.mu.Unlock()
	if authenticated || known.Cluster != "" {
		known.Addresses = Cached(file, c.given)
	}
	latest := make(chan []string, 1) // a slow disk must not hold up routing
	c.Remember(known, func(g Group) {
		select {
		case <-latest:
		default:
		}
		latest <- g.Addresses
	})
	var saving sync.WaitGroup
	saving.Go(func() {
		for addresses := range latest {
			text, _ := json.Marshal(cachedMasters{c.given, addresses}) // strings always encode
			if err := disk.ReplaceFile(disk.OS, file, text, disk.PrivateFile); err != nil {
				log.Warn("cannot cache the addresses of the masters", "error", err)
			}
		}
	})
	return func() {
		c.mu.Lock()
		c.learned = nil
		c.mu.Unlock()
		close(latest)
		saving.Wait()
	}
}
