package snapshot

import (
	"os"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/printable"
)

// parseTimeOfDay reads the value of --at: a time and perhaps a zone, or "none". The master checks
// the zone.
func parseTimeOfDay(text string) (at, zone string, err error) {
	if text == "none" {
		return "", "", nil
	}
	at, zone, _ = strings.Cut(strings.TrimSpace(text), " ")
	clock, err := time.Parse("15:04", at)
	if err != nil {
		return "", "", cli.Usagef("invalid --at %.60q: expected a time of day, such as 02:30 or '02:30 Europe/Berlin', or none", text)
	}
	if zone = strings.TrimSpace(zone); zone == "" {
		zone = localZone(time.Now())
	}
	if zone == "" {
		return "", "", cli.Usagef("cannot tell the name of this machine's time zone; give one, as in --at %s or --at %s",
			printable.Word(at+" Europe/Berlin"), printable.Word(at+" UTC"))
	}
	return clock.Format("15:04"), zone, nil
}

// localZone returns the name of the zone of now, which is the local one, or "" if it finds none.
func localZone(now time.Time) string {
	names := []string{os.Getenv("TZ")}
	if _, set := os.LookupEnv("TZ"); !set {
		link, _ := os.Readlink("/etc/localtime")
		file, _ := os.ReadFile("/etc/timezone")
		names = []string{link, strings.TrimSpace(string(file)), ""}
	}
	for _, name := range names {
		name = strings.TrimPrefix(name, ":")
		if _, below, isFile := strings.Cut(name, "zoneinfo/"); isFile {
			name = below
		}
		if zone, err := time.LoadLocation(name); err == nil && zone != time.Local && agree(zone, now) {
			return zone.String()
		}
	}
	return ""
}

// agree reports whether a zone has the offsets of that of now, in summer and in winter.
func agree(zone *time.Location, now time.Time) bool {
	for months := range 12 {
		at := now.AddDate(0, months, 0)
		_, want := at.Zone()
		if _, got := at.In(zone).Zone(); got != want {
			return false
		}
	}
	return true
}
