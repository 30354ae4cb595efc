package cli

import (
	"fmt"
	"math/big"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// Rate is a number of bytes per second, 0 or more, as a flag's value: "100M", "800Mbit/s".
type Rate int64

var (
	// bitsPattern has the number, the prefix and the "i" of a binary prefix. "MBps" is bytes.
	bitsPattern = regexp.MustCompile(`^(\d+|\d*\.\d+)[\s\p{Zs}]*(?i:([kmgtp])(i)?)?(?:(?i:bits?(?:/s(?:ec)?|ps)?)|b(?i:ps))$`)
	perSecond   = regexp.MustCompile(`(?i)(/sec|ps)$`)
	// smallB is how network links are sold, and also how people type megabytes in a hurry.
	smallB = regexp.MustCompile(`^([\d.]+)[\s\p{Zs}]*((?i:[kmgtp]))b(?i:/s(?:ec)?)?$`)
)

// ParseRate reads a size per second, or a number of bits per second. As for network links, the
// prefixes of bits are decimal: "8Mbit" and "8Mbps" are a million bytes. It refuses "8Mb/s", which
// may mean either.
func ParseRate(text string) (Rate, error) {
	trimmed := strings.TrimSpace(text)
	if match := bitsPattern.FindStringSubmatch(trimmed); match != nil {
		bits, step := times(match[1], 1), big.NewRat(1000, 1)
		if match[3] != "" {
			step.SetInt64(1024)
		}
		for range strings.Index("kmgtp", strings.ToLower(match[2])) + len(match[2]) {
			bits.Mul(bits, step)
		}
		n, fits := floor(bits.Quo(bits, big.NewRat(8, 1)))
		switch {
		case !fits:
			return 0, fmt.Errorf("rate %q is too large", text)
		case n == 0 && bits.Sign() != 0: // 0 would remove the limit
			return 0, fmt.Errorf("rate %q is less than a byte per second", text)
		}
		return Rate(n), nil
	}
	size, err := ParseSize(perSecond.ReplaceAllString(trimmed, "/s"))
	if err != nil {
		return 0, fmt.Errorf("%q is not a rate: expected bytes per second such as 100MiB/s, or bits such as 800Mbit/s", text)
	}
	if match := smallB.FindStringSubmatch(trimmed); match != nil && size != 0 {
		return 0, fmt.Errorf("%q may mean bits or bytes: write %[2]s%[3]sbit/s for bits, or %[2]s%[3]siB/s for bytes", text, match[1], strings.ToUpper(match[2]))
	}
	return Rate(size), nil
}

func (r Rate) String() string {
	if r == 0 {
		return "0"
	}
	return Size(r).String() + "/s"
}

// Set implements pflag.Value. It also takes a size in lower case, such as "64mb", as all flags do.
func (r *Rate) Set(text string) error {
	parsed, err := ParseRate(text)
	if size, sizeErr := ParseSize(text); sizeErr == nil && text == strings.ToLower(text) && !strings.Contains(text, "/") {
		parsed, err = Rate(size), nil
	}
	if err == nil {
		*r = parsed
	}
	return err
}

// Type implements pflag.Value.
func (r *Rate) Type() string { return "rate" }

// RateFlag adds a flag whose value is a Rate.
func RateFlag(flags *pflag.FlagSet, name string, value Rate, usage string) *Rate {
	flags.Var(&value, name, usage)
	return &value
}
