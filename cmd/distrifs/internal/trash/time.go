package trash

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// parseTime reads a time in the past. Without a zone it is in that of now.
func parseTime(text string, now time.Time) (time.Time, error) {
	at, err := readTime(strings.TrimSpace(text), now)
	switch {
	case err != nil:
		return at, err
	case at.Unix() <= 0:
		return at, fmt.Errorf("%.60q is not a time: expected a value such as \"2026-03-14 09:30:00\", 09:30, 2h or the output of 'date -Is'", text)
	case at.After(now):
		return at, fmt.Errorf("%s is in the future", at.In(now.Location()).Format(time.DateTime))
	}
	return at, nil
}

var (
	epochSeconds = regexp.MustCompile(`^(?:@(\d{1,12})|(\d{9,12}))(?:[.,](\d{1,9}))?$`)
	isoTime      = regexp.MustCompile(`^(?:(\d{4}-\d\d-\d\d)[T ])?(\d\d(?::[\d:.,]+)?)(Z|[+-][\d:]+)?$`)
	weekday      = regexp.MustCompile(`^(?i:mon|tue|wed|thu|fri|sat|sun)[a-z]*,?$`)
	zoneName     = regexp.MustCompile(`^(?:Z|[A-Z][A-Za-z]{0,3}[TCKB])$`)
	zoneOffset   = regexp.MustCompile(`^([+-])([01]\d)(?::?([0-5]\d))?(?::00)?$`)

	// layouts are those of date(1) in the C and English locales, with -I, -R and --rfc-3339, and of
	// stat. They lack the weekday and the zone, and stand for CLOCK in each of the clocks.
	layouts = []string{"2006-01-02 CLOCK", "2006-01-02 15", "2006-01-02", "Jan 2 CLOCK 2006", "2 Jan 2006 CLOCK", "2 Jan CLOCK 2006", "Jan 2 2006 CLOCK"}
	clocks  = []string{"15:04:05", "15:04", "3:04:05 PM", "3:04 PM", "3:04:05 pm", "3:04 pm"}
)

// readTime returns the zero time for text that is none.
func readTime(text string, now time.Time) (time.Time, error) {
	if age, err := cli.ParseDuration(strings.TrimSuffix(text, " ago")); err == nil {
		return now.Add(-age), nil
	}
	if m := epochSeconds.FindStringSubmatch(text); m != nil {
		seconds, _ := strconv.ParseInt(m[1]+m[2], 10, 64)
		nanos, _ := strconv.ParseInt((m[3] + "000000000")[:9], 10, 64)
		return time.Unix(seconds, nanos).In(now.Location()), nil
	}
	if m := isoTime.FindStringSubmatch(text); m != nil {
		text = strings.Join(m[1:], " ")
	}
	var words []string
	var zone string
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0 && weekday.MatchString(word):
		case zone == "" && i > 0 && (zoneName.MatchString(word) || zoneOffset.MatchString(word)):
			zone = word
		default:
			words = append(words, word)
		}
	}
	text = strings.Join(words, " ")
	if zone == "" {
		return readClock(text, now), nil
	}
	offset, err := offsetOf(zone, readClock(text, now))
	if err != nil {
		return time.Time{}, err
	}
	return readClock(text, now.In(time.FixedZone("", offset))), nil
}

// readClock reads a time in the zone of now, and without a date on its day.
func readClock(text string, now time.Time) time.Time {
	for _, candidate := range []string{text, now.Format(time.DateOnly) + " " + text} {
		for _, layout := range layouts {
			for _, clock := range clocks {
				at, err := time.ParseInLocation(strings.Replace(layout, "CLOCK", clock, 1), candidate, now.Location())
				if err == nil && (candidate == text || strings.Contains(text, ":")) { // a bare number is no hour
					return at
				}
			}
		}
	}
	return time.Time{}
}

// zoneMinutes has the offsets of the common abbreviations that have one meaning. CST, IST, BST and
// AST have several.
var zoneMinutes = map[string]int{
	"Z": 0, "UTC": 0, "UT": 0, "GMT": 0, "WET": 0, "WEST": 60, "CET": 60, "CEST": 120, "EET": 120, "EEST": 180, "MSK": 180,
	"WAT": 60, "CAT": 120, "SAST": 120, "EAT": 180, "PKT": 300, "WIB": 420, "HKT": 480, "JST": 540, "KST": 540,
	"AWST": 480, "ACST": 570, "ACDT": 630, "AEST": 600, "AEDT": 660, "NZST": 720, "NZDT": 780,
	"NST": -210, "NDT": -150, "ADT": -180, "EST": -300, "EDT": -240, "CDT": -300, "MST": -420, "MDT": -360,
	"PST": -480, "PDT": -420, "AKST": -540, "AKDT": -480, "HST": -600,
}

// offsetOf returns the seconds east of UTC. It prefers what the local zone calls by that name
// around a time. time.Parse would take a name that it does not know for UTC.
func offsetOf(zone string, around time.Time) (int, error) {
	if m := zoneOffset.FindStringSubmatch(zone); m != nil {
		hours, _ := strconv.Atoi(m[1] + m[2])
		minutes, _ := strconv.Atoi(m[1] + "0" + m[3])
		return hours*3600 + minutes*60, nil
	}
	for _, days := range []int{0, -1, 1, -182, 182} {
		if name, offset := around.AddDate(0, 0, days).Zone(); name == zone || around.IsZero() {
			return offset, nil
		}
	}
	minutes, known := zoneMinutes[zone]
	if !known {
		return 0, fmt.Errorf("the time zone %s is unknown or ambiguous; give its offset, such as +0530, or set TZ", zone)
	}
	return minutes * 60, nil
}
