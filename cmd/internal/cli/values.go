package cli

import (
	"cmp"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/proto"
)

// AcceptSpellings makes the durations, booleans and lists of masters among flags accept the common
// ways of writing them, and numbers say what they expect. Execute calls it for every command; a
// second call changes nothing.
func AcceptSpellings(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		switch kind := f.Value.Type(); {
		case kind == "duration":
			if d, err := time.ParseDuration(f.DefValue); err == nil && d == 0 {
				f.DefValue = "0" // which the help omits
			} else if err == nil {
				f.DefValue = proto.FormatDuration(d)
			}
			normalize(f, func(text string) (string, error) {
				d, err := ParseDuration(text)
				return d.String(), err
			})
		case numberType.MatchString(kind):
			normalize(f, func(text string) (string, error) { return text, checkNumber(kind, text) })
		case kind == "bool":
			normalize(f, canonicalBool)
		case kind == "string" && (f.Name == "master" || f.Name == "join"):
			normalize(f, ParseMasters)
		}
	})
}

var numberType = regexp.MustCompile(`^(u?int|float)(8|16|32|64)?$`)

// checkNumber parses text as pflag does for a type, but returns an error that a user can act on.
func checkNumber(kind, text string) (err error) {
	parts := numberType.FindStringSubmatch(kind)
	bits, _ := strconv.Atoi(cmp.Or(parts[2], "64"))
	expected := "a whole number"
	switch parts[1] {
	case "int":
		_, err = strconv.ParseInt(text, 0, bits)
	case "uint":
		_, err = strconv.ParseUint(text, 0, bits)
		expected += ", 0 or more"
	default:
		_, err = strconv.ParseFloat(text, bits)
		expected = "a number"
	}
	switch {
	case errors.Is(err, strconv.ErrRange):
		return errors.New("the number is out of range")
	case err != nil:
		return errors.New("expected " + expected)
	}
	return nil
}

func canonicalBool(text string) (string, error) {
	switch text = strings.ToLower(strings.TrimSpace(text)); text {
	case "yes", "y", "on":
		return "true", nil
	case "no", "n", "off":
		return "false", nil
	}
	if _, err := strconv.ParseBool(text); err != nil {
		return "", errors.New("expected true or false")
	}
	return text, nil
}

// normalized rewrites text to the form that the wrapped value parses.
type normalized struct {
	pflag.Value
	canonical func(string) (string, error)
}

func (v *normalized) Set(text string) error {
	text, err := v.canonical(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

func normalize(f *pflag.Flag, canonical func(string) (string, error)) {
	if _, done := f.Value.(*normalized); !done {
		f.Value = &normalized{f.Value, canonical}
	}
}
