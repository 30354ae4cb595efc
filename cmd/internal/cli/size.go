package cli

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// Size is a number of bytes, 0 or more, as a flag's value: "4096", "64MiB".
type Size int64

var sizeUnits = []struct {
	suffix string
	bytes  int64
}{
	{"PiB", 1 << 50}, {"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1},
}

var sizePattern = regexp.MustCompile(`^(\d+|\d*\.\d+)[\s\p{Zs}]*(?:([kmgtp])i?)?(?:b|bytes?)?(?:/s)?$`)

// ParseSize reads a decimal number with an optional unit in any case. All units are binary, so
// "64M", "64mb" and "64 MiB" are the same size. A fraction of a unit is rounded down to bytes.
func ParseSize(text string) (Size, error) {
	match := sizePattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if match == nil || match[2] == "" && strings.Contains(match[1], ".") {
		return 0, fmt.Errorf("%q is not a size: expected a value such as 64MiB, 1.5GiB or 4096", text)
	}
	unit := int64(1)
	if match[2] != "" {
		unit <<= 10 * (1 + strings.Index("kmgtp", match[2]))
	}
	n, ok := floor(times(match[1], unit))
	if !ok {
		return 0, fmt.Errorf("size %q is too large: the maximum is 8191PiB", text)
	}
	return Size(n), nil
}

// String is exact, in the largest unit that leaves no fraction.
func (s Size) String() string {
	if s == 0 {
		return "0B"
	}
	for _, u := range sizeUnits {
		if int64(s)%u.bytes == 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.suffix
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// Set implements pflag.Value.
func (s *Size) Set(text string) (err error) {
	parsed, err := ParseSize(text)
	if err == nil {
		*s = parsed
	}
	return err
}

// Type implements pflag.Value.
func (s *Size) Type() string { return "size" }

// SizeFlag adds a flag whose value is a Size.
func SizeFlag(flags *pflag.FlagSet, name string, value Size, usage string) *Size {
	flags.Var(&value, name, usage)
	return &value
}
