package operators

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var screenshots = flag.String("screenshots", "", "write pictures of the page into this directory")

const webLimit = 90 * time.Second // that only a fault reaches

// browser is a headless Chromium. It is driven through WebDriver, which takes a few lines, while
// the Go bindings of the DevTools protocol take longer to compile than these tests to run.
type browser struct {
	t   *testing.T
	url string // of the session
}

func newBrowser(t *testing.T) *browser {
	port := cluster.FreePort(t)
	driver := exec.Command("chromedriver", fmt.Sprint("--port=", port))
	driver.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	profile := t.TempDir()
	driver.Env = append(os.Environ(), "HOME="+profile, "XDG_CONFIG_HOME="+profile)
	if err := driver.Start(); err != nil {
		t.Fatalf("%v; 'test/deps full' installs it", err)
	}
	t.Cleanup(func() {
		syscall.Kill(-driver.Process.Pid, syscall.SIGKILL)
		driver.Wait()
	})
	b := &browser{t, fmt.Sprintf("http://127.0.0.1:%d", port)}
	cluster.Until(t, webLimit, "chromedriver answers", func() error { return b.try("GET", "/status", nil, nil) })
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server", "--hide-scrollbars",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox")
	}
	var session struct{ SessionID string }
	b.call("POST", "/session", object{"capabilities": object{"alwaysMatch": object{
		"acceptInsecureCerts": true, "goog:loggingPrefs": object{"browser": "ALL"}, "goog:chromeOptions": object{"args": args},
	}}}, &session)
	b.url += "/session/" + session.SessionID
	t.Cleanup(func() { b.call("DELETE", "", nil, nil) })
	b.emulate(1200, false)
	return b
}

func (b *browser) try(method, path string, request, result any) error {
	var body []byte
	if request != nil {
		body, _ = json.Marshal(request)
	}
	r, err := http.NewRequest(method, b.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	reply, err := (&http.Client{Timeout: webLimit}).Do(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if body, err = io.ReadAll(reply.Body); err != nil || reply.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %v %.500s", method, path, err, body)
	}
	return json.Unmarshal(body, &struct{ Value any }{result})
}

func (b *browser) call(method, path string, request, result any) {
	b.t.Helper()
	expect.NoError(b.t, b.try(method, path, request, result))
}

func (b *browser) devTools(command string, params object, result any) {
	b.t.Helper()
	b.call("POST", "/goog/cdp/execute", object{"cmd": command, "params": params}, result)
}

func (b *browser) open(url string) { b.call("POST", "/url", object{"url": url}, nil) }

func (b *browser) emulate(width int, dark bool) {
	b.devTools("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
	scheme := map[bool]string{false: "light", true: "dark"}[dark]
	b.devTools("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// eval returns the value of an expression as text. $ is querySelector and $$ querySelectorAll.
func (b *browser) eval(expression string) (text string) {
	b.t.Helper()
	const prelude = "const $ = (s) => document.querySelector(s), $$ = (s) => [...document.querySelectorAll(s)];"
	b.call("POST", "/execute/sync", object{"script": prelude + "return String(" + expression + ")", "args": []any{}}, &text)
	return text
}

// until waits for the value of an expression to contain want.
func (b *browser) until(expression, want string) {
	b.t.Helper()
	cluster.Until(b.t, webLimit, fmt.Sprintf("%s has %q", expression, want), func() error {
		if got := b.eval(expression); !strings.Contains(got, want) {
			return fmt.Errorf("it is %q", got)
		}
		return nil
	})
}

// sees waits for visible text.
func (b *browser) sees(selector, want string) {
	b.t.Helper()
	b.until(fmt.Sprintf("$(%q)?.checkVisibility() && $(%[1]q).innerText", selector), want)
}

// check fails on a layout wider than the window, and on errors in the console, such as violations
// of the Content-Security-Policy. It takes a screenshot if that was asked for.
func (b *browser) check(name string) {
	b.t.Helper()
	b.until("$('#cluster').hidden || $$('#charts img').filter((i) => Math.abs(i.naturalWidth / i.naturalHeight - i.width / i.height) < 0.05).length === 3", "true")
	if wider := b.eval("document.documentElement.scrollWidth - innerWidth"); wider != "0" {
		b.t.Errorf("%s: the page is %s pixels too wide", name, wider)
	}
	var lines []struct{ Level, Message string }
	b.call("POST", "/se/log", object{"type": "browser"}, &lines)
	for _, line := range lines {
		if !strings.Contains(line.Message, "status of 401") {
			b.t.Errorf("%s: console: %s", name, line.Message)
		}
	}
	if *screenshots == "" {
		return
	}
	var size []float64
	json.Unmarshal([]byte(b.eval("JSON.stringify([innerWidth, document.documentElement.scrollHeight])")), &size)
	var picture struct{ Data []byte }
	b.devTools("Page.captureScreenshot", object{
		"captureBeyondViewport": true, "clip": object{"x": 0, "y": 0, "width": size[0], "height": size[1], "scale": 1},
	}, &picture)
	expect.NoError(b.t, os.WriteFile(filepath.Join(*screenshots, name+".png"), picture.Data, 0o644))
}
