package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/distrifs/distrifs/internal/printable"
)

const (
	configFlag     = "config"
	variablePrefix = "DISTRIFS_"
	maxConfigBytes = 1 << 20
)

// assignment is a line of a settings file.
type assignment struct {
	origin string // FILE:LINE
	name   string // as written
	value  string
}

// flagName accepts DISTRIFS_LOG_LEVEL, log-level and --log-level.
func (a assignment) flagName() string {
	name := strings.TrimPrefix(strings.ToUpper(strings.TrimPrefix(a.name, "--")), variablePrefix)
	return strings.ToLower(strings.ReplaceAll(name, "_", "-"))
}

func variableName(flag string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// LoadConfig sets the settings of c that are still unset from files. A later file overrides an
// earlier one. Settings of the program's other subcommands are skipped; any other name is an error.
func LoadConfig(c *cobra.Command, paths ...string) error {
	known := flagNames(c.Root())
	delete(known, configFlag)
	for _, path := range slices.Backward(paths) {
		lines, err := readConfig(path)
		if err != nil {
			return err
		}
		overridden := map[string]bool{}
		c.Flags().VisitAll(func(f *pflag.Flag) { overridden[f.Name] = f.Changed })
		for _, line := range lines {
			name := line.flagName()
			if setting, isFlag := known[name]; isFlag && !setting {
				return fmt.Errorf("%s: remove %s: %s", line.origin, line.name, notASetting(name))
			} else if !isFlag {
				return fmt.Errorf("%s: %s has no setting %q%s", line.origin, c.Root().Name(), line.name, suggest(name, known))
			}
			f := c.Flags().Lookup(name)
			if f == nil || !isSetting(f) || overridden[name] || line.value == "" {
				continue
			}
			_ = c.Flags().SetAnnotation(name, fromFileAnnotation, []string{"yes"}) // the flag exists
			for _, value := range splitPaths(f, line.value) {
				if err := c.Flags().Set(name, value); err != nil {
					return fmt.Errorf("%s: %w", line.origin, err)
				}
			}
		}
	}
	return nil
}

const fromFileAnnotation = "from-file"

// FromFiles reports whether the settings files have set a flag.
func FromFiles(c *cobra.Command, name string) bool {
	return c.Flags().Lookup(name).Annotations[fromFileAnnotation] != nil
}

// FileValues returns the values that the settings files give a repeatable flag, even if the command
// line or the environment overrides them.
func FileValues(c *cobra.Command, name string) (values []string, err error) {
	f := c.Flags().Lookup(name)
	paths, err := c.Flags().GetStringArray(configFlag)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Backward(paths) {
		lines, err := readConfig(path)
		if err != nil {
			return nil, err
		}
		for _, line := range lines {
			if line.flagName() == name && line.value != "" {
				values = append(values, splitPaths(f, line.value)...)
			}
		}
		if len(values) > 0 {
			return values, nil
		}
	}
	return nil, nil
}

// ReadSettings returns the values in another program's settings file, by the names of their flags.
// The flag pathList is repeatable, and takes paths.
func ReadSettings(path, pathList string) (map[string][]string, error) {
	lines, err := readConfig(path)
	values := map[string][]string{}
	for _, line := range lines {
		if name := line.flagName(); line.value != "" {
			values[name] = append(values[name], splitIf(name == pathList, line.value)...)
		}
	}
	return values, err
}

// QuotePath returns how a settings file must spell a path, or false if none of its quotes can hold it.
func QuotePath(path string) (string, bool) {
	for _, text := range []string{printable.Word(path), "'" + path + "'", `"` + path + `"`, path} {
		lines, _ := parseConfig("", []byte("dir="+text)) // none after an error
		if len(lines) == 1 && slices.Equal(splitIf(true, lines[0].value), []string{path}) {
			return text, true
		}
	}
	return "", false
}

// suggest borrows cobra's search for similar command names.
func suggest(name string, known map[string]bool) string {
	index := &cobra.Command{SuggestionsMinimumDistance: 2}
	for _, flag := range slices.Sorted(maps.Keys(known)) {
		if known[flag] {
			index.AddCommand(&cobra.Command{Use: flag, Run: func(*cobra.Command, []string) {}})
		}
	}
	if similar := index.SuggestionsFor(name); len(similar) > 0 && name != "" {
		return " (did you mean " + variableName(similar[0]) + "?)"
	}
	return "; --help shows the variable of each setting"
}

var nextPath = regexp.MustCompile(`[,;\s]+/`)

// splitPaths splits a list of absolute paths for a repeatable flag. As one value, "/a,/b" would
// name a new directory on the wrong disk.
func splitPaths(f *pflag.Flag, value string) []string {
	return splitIf(f.Value.Type() == "stringArray", value)
}

func splitIf(repeatable bool, value string) []string {
	if !repeatable || !strings.HasPrefix(value, "/") {
		return []string{value}
	}
	paths := nextPath.Split(strings.TrimRight(value, ",; "), -1)
	for i := 1; i < len(paths); i++ {
		paths[i] = "/" + paths[i]
	}
	return paths
}

func readConfig(path string) ([]assignment, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("settings file: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxConfigBytes+1))
	if err != nil {
		return nil, fmt.Errorf("settings file: %w", err)
	}
	if len(data) > maxConfigBytes {
		return nil, fmt.Errorf("%s is too large for a settings file: the maximum is %v", path, Size(maxConfigBytes))
	}
	return parseConfig(path, data)
}

var (
	lineEnds    = strings.NewReplacer("\r\n", "\n", "\r", "\n")
	settingLine = regexp.MustCompile(`^(?:export[\s\p{Zs}]+)?([\w-]+)[\s\p{Zs}]*=(.*)$`)
	comment     = regexp.MustCompile(`[\s\p{Zs}]#.*`)
	variable    = regexp.MustCompile(`\$[A-Za-z_{(]|^~/`)
)

// parseConfig reads NAME=VALUE lines in UTF-8, or in UTF-16 with a byte order mark.
func parseConfig(path string, data []byte) ([]assignment, error) {
	data, _, err := transform.Bytes(encoding.BOMOverride(transform.Nop), data)
	if err != nil || bytes.IndexByte(data, 0) >= 0 {
		return nil, fmt.Errorf("%s is not a text file; save it as UTF-8", path)
	}
	var list []assignment
	for i, line := range strings.Split(lineEnds.Replace(string(data)), "\n") {
		// A byte order mark also occurs mid-file after concatenation. 0x1a ends DOS files.
		line = strings.TrimFunc(line, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == 0x1a })
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		origin := fmt.Sprintf("%s:%d", path, i+1)
		if !utf8.ValidString(line) {
			return nil, fmt.Errorf("%s: invalid UTF-8; save the file as UTF-8", origin)
		}
		match := settingLine.FindStringSubmatch(line)
		if match == nil { // the line is not quoted: a wrong file may hold a secret
			return nil, fmt.Errorf("%s: expected NAME=VALUE, such as DISTRIFS_LOG_LEVEL=info, or a # comment", origin)
		}
		value, err := parseValue(match[2])
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", origin, match[1], err)
		}
		list = append(list, assignment{origin: origin, name: match[1], value: value})
	}
	return list, nil
}

// closingQuotes includes the typographic quotes that word processors substitute.
var closingQuotes = map[rune]string{'"': `"`, '\'': "'", '“': "”", '‘': "’", '„': "“"}

// parseValue removes quotes and a trailing comment. It refuses what a shell would expand or
// continue, since the literal text is unlikely to be what was meant.
func parseValue(text string) (string, error) {
	value := strings.TrimSpace(text)
	first, width := utf8.DecodeRuneInString(value)
	if closing, quoted := closingQuotes[first]; quoted {
		inside, rest, closed := strings.Cut(value[width:], closing)
		if rest = strings.TrimSpace(rest); !closed || rest != "" && rest[0] != '#' {
			return "", errors.New("the value must be enclosed in one pair of quotes")
		}
		if value = inside; first == '\'' {
			return value, nil
		}
	} else if value = strings.TrimSpace(comment.ReplaceAllString(text, "")); strings.HasSuffix(value, `\`) {
		return "", errors.New("a value cannot continue on the next line")
	}
	if variable.MatchString(value) {
		return "", errors.New("variables and ~ are not expanded; write the value out, or put it in single quotes")
	}
	return value, nil
}
