package cli

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/distrifs/distrifs/proto"
)

func TestDurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "-1s": -time.Second, "1h30m": 90 * time.Minute, "14d": 14 * day, "14D": 14 * day, "2w": 14 * day,
		"1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, ".5 day": 12 * time.Hour, " 1h 30m ": 90 * time.Minute,
		"5 minutes": 5 * time.Minute, "5min": 5 * time.Minute, "30 secs": 30 * time.Second, "2 Hours": 2 * time.Hour,
		"200 ms": 200 * time.Millisecond, "3\u00a0s": 3 * time.Second, "010d": 10 * day, "1 µs": time.Microsecond,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%q) = %v, %v; want %v", text, got, err, want)
		}
		if got, err := ParseDuration(proto.FormatDuration(want)); err != nil || got != want {
			t.Errorf("%v prints as %q", want, proto.FormatDuration(want))
		}
	}
	for _, text := range []string{"", "30", "d", "1M", "1 month", "1,5d", "1d 3", "-1d", "1:30", "106752d", "1e3s"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %v, want an error", text, got)
		}
	}
}

func TestAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"m1": "m1:9420", " 10.0.0.1 ": "10.0.0.1:9420", "m1:7": "m1:7", ":7": ":7", "7000": "127.0.0.1:7000",
		"::": "[::]:9420", "::1": "[::1]:9420", "[::1]": "[::1]:9420", "[fd00::1]:7": "[fd00::1]:7",
		"fd00::1:a": "[fd00::1:a]:9420", "fe80::1%eth0": "[fe80::1%eth0]:9420",
		"a, b:7;c d,a:9420,": "a:9420,b:7,c:9420,d:9420",
	} {
		if got, err := ParseMasters(text); err != nil || got != want {
			t.Errorf("ParseMasters(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"", ",", "a:", "a:b", "a:65536", "70000", "a:1:2", "[a]", "http://a:1", "a/b", "fd00::1:9420", "a\x1b", "u@a"} {
		if got, err := ParseMasters(text); err == nil {
			t.Errorf("ParseMasters(%q) = %q, want an error", text, got)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if got, err := Advertised("127.0.0.1", listener); err != nil || got != listener.Addr().String() {
		t.Errorf("advertised %q, %v; want %v", got, err, listener.Addr())
	}
}

func TestFlagsAcceptSpellings(t *testing.T) {
	p := newProgram()
	listen := p.PersistentFlags().String("listen", "", "")
	DefaultPort(p.PersistentFlags(), "listen", 7)
	if _, err := p.exec(nil, "--master", "a,b", "cp", "--io-timeout=2d", "--recursive=Yes", "--listen=c", "x", "y"); err != nil {
		t.Fatal(err)
	}
	if *p.master != "a:9420,b:9420" || *p.patience != 2*day || !*p.deep || *listen != "c:7" {
		t.Errorf("master %s, timeout %v, recursive %v, listen %s", *p.master, *p.patience, *p.deep, *listen)
	}
}

func settingsFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const plainSettings = "# comment\nDISTRIFS_MASTER=a,b\n\nDISTRIFS_CHUNK_SIZE=2 MiB\nDISTRIFS_DISK=/é\nDISTRIFS_DISK=/x#y\n"

func TestSettingsFilesAsPeopleSaveThem(t *testing.T) {
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(plainSettings)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"plain":    plainSettings,
		"CRLF":     strings.ReplaceAll(plainSettings, "\n", "\r\n"),
		"CR":       strings.ReplaceAll(plainSettings, "\n", "\r"),
		"BOM":      "\ufeff" + plainSettings,
		"UTF-16":   utf16,
		"shell":    "export DISTRIFS_MASTER=\"a b\" # two\n\tDISTRIFS_CHUNK_SIZE = '2M'\nDISTRIFS_DISK=“/é, /x#y”",
		"flags":    "; note\nmaster=a;b  # two\n--chunk-size=2mb\ndisk=/é /x#y\nio_timeout= # unset\n",
		"repeated": "DISTRIFS_MASTER=z\n" + plainSettings,
	} {
		p := newProgram()
		disks := p.PersistentFlags().StringArray("disk", nil, "")
		MarkSettings(p.PersistentFlags(), "disk")
		if _, err := p.exec(nil, "cp", "--config", settingsFile(t, text), "x", "y"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if *p.master != "a:9420,b:9420" || *p.size != 2<<20 || *p.patience != time.Minute || !slices.Equal(*disks, []string{"/é", "/x#y"}) {
			t.Errorf("%s: master %q, size %v, timeout %v, disks %q", name, *p.master, *p.size, *p.patience, *disks)
		}
	}
}

func TestSettingsPrecedence(t *testing.T) {
	first := settingsFile(t, "master=first\nchunk-size=1M\nio-timeout=1s\ndir=first")
	second := settingsFile(t, "master=second\nchunk-size=2M\nio-timeout=2s\ndir=second")
	p := newProgram()
	env := map[string]string{"DISTRIFS_MASTER": "env", "DISTRIFS_CHUNK_SIZE": "3M"}
	if _, err := p.exec(env, "--config", first, "--master=flag", "cp", "--config", second, "x", "y"); err != nil {
		t.Fatal(err)
	}
	if *p.master != "flag:9420" || *p.size != 3<<20 || *p.patience != 2*time.Second || !slices.Equal(*p.dirs, []string{"second"}) {
		t.Errorf("master %s, size %v, timeout %v, dirs %q", *p.master, *p.size, *p.patience, *p.dirs)
	}
	p = newProgram() // rm skips the settings of cp
	if _, err := p.exec(map[string]string{"DISTRIFS_CONFIG": first}, "rm", "x"); err != nil || *p.master != "first:9420" {
		t.Errorf("master %s, error %v", *p.master, err)
	}
}

func TestBadSettingsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"\r\nDISTRIFS_MASTR=a":                  `:2: tool has no setting "DISTRIFS_MASTR" (did you mean DISTRIFS_MASTER?)`,
		"DISTRIFS_CONFIG=other":                 ":1: tool has no setting",
		"DISTRIFS_RECURSIVE=true":               ":1: remove DISTRIFS_RECURSIVE: --recursive is not a setting, so pass it on the command line",
		"master: a":                             ":1: expected NAME=VALUE",
		"master=\"a":                            ":1: master: the value must be enclosed",
		"master='a' 'b'":                        "one pair of quotes",
		"master=a,\\\nb":                        "cannot continue",
		"dir=$HOME/x":                           "not expanded",
		"dir=/\xe9":                             ":1: invalid UTF-8",
		"m\x00a\x00":                            "not a text file",
		"io-timeout=30":                         `:1: invalid argument "30" for "--io-timeout"`,
		strings.Repeat("\n", maxConfigBytes+10): "too large",
	} {
		p := newProgram()
		if _, err := p.exec(nil, "cp", "--config", settingsFile(t, text), "x", "y"); err == nil || !strings.Contains(err.Error(), want) || p.ran != "" {
			t.Errorf("%.40q: ran %q, error %v; want %q", text, p.ran, err, want)
		}
	}
}

func FuzzInput(f *testing.F) {
	for _, seed := range []string{plainSettings, "1.5 GiB", "1d 2h", "[::1]:1,b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		lines, _ := parseConfig("f", []byte(text))
		for _, line := range lines {
			if strings.ContainsAny(line.value, "\r\n\x00") {
				t.Errorf("value %q", line.value)
			}
		}
		if size, err := ParseSize(text); err == nil && size < 0 {
			t.Errorf("size %d", size)
		}
		if rate, err := ParseRate(text); err == nil && rate < 0 {
			t.Errorf("rate %d", rate)
		}
		if d, err := ParseDuration(text); err == nil && d < 0 && !strings.Contains(text, "-") {
			t.Errorf("duration %v", d)
		}
		if list, err := ParseMasters(text); err == nil {
			if again, err := ParseMasters(list); err != nil || again != list {
				t.Errorf("%q reads as %q, %v", list, again, err)
			}
		}
	})
}
