package operators

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestSecureClusterAsksForALogin(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Memory: true, MasterArgs: withPage})
	operator, client := c.Join("operator", auth.RoleAdmin, nil), c.Join("user", auth.RoleClient, nil)
	newLogin := func() (login struct{ URL, Code string }) {
		expect.NoError(t, json.Unmarshal([]byte(tool(t, c, 0, "#code=", "web", "login", "--json", "--credentials", operator)), &login))
		return login
	}
	tool(t, c, 1, "admin", "web", "login", "--credentials", client)
	tool(t, c, 2, "admin", "health", "--credentials", client)
	tool(t, c, 0, "OK: Everything works", "health")

	login := newLogin()
	page, _, _ := strings.Cut(login.URL, "#")
	for path, want := range map[string]int{"metrics": http.StatusOK, "api/state": http.StatusUnauthorized} {
		reply, err := http.Get(page + path)
		expect.NoError(t, err)
		body, _ := io.ReadAll(reply.Body)
		if reply.Body.Close(); reply.StatusCode != want || strings.Contains(string(body), c.Chunkservers[0].Address) {
			t.Errorf("/%s without a login: %s: %.200s", path, reply.Status, body)
		}
	}

	b := newBrowser(t)
	b.open(strings.Replace(page, "http:", "https:", 1))
	b.sees("#login", "distrifs web login")
	b.eval("($('#code').value = 'wrong', $('#login button').click())")
	b.sees("#login-error", "This code is wrong")
	b.check("login")
	b.eval("($('#code').value = '" + login.Code + "', $('#login button').click())")
	b.sees("#verdict", "Everything works")

	b.open(newLogin().URL)
	b.sees("#title", "secure")
	if link := b.eval("location.href"); link != page {
		t.Errorf("the address bar shows %s", link)
	}
	tool(t, c, 0, "", "identities", "revoke", "operator")
	b.sees("#login", "Log in")
	if strings.Contains(c.Master.Output(), login.Code) {
		t.Error("the master has logged a code")
	}
}

// A viewer's login outlives the leader that issued it, and the viewer can change nothing.
func TestViewersLoginSurvivesAFailover(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := cluster.Start(t, cluster.Options{Secure: true, Masters: 3, Chunkservers: 1, Memory: true, MasterArgs: withPage})
	viewer := c.Join("wall", auth.RoleViewer, nil)
	tool(t, c, 0, "has joined as wall, with the role viewer", "events", "--credentials", viewer)
	tool(t, c, 1, "admin", "maintenance", "1", "on", "--credentials", viewer)
	b.open(strings.Fields(tool(t, c, 0, "#code=", "web", "login", "--credentials", viewer))[0])
	const followLeader = "($('#verdict a')?.click(), $('#masters')?.innerText)"
	b.until(followLeader, "leader")
	issuer := b.eval("location.host")
	cluster.Until(t, webLimit, "another master leads", func() error {
		status, err := c.Status()
		for _, m := range status.GetMasters() {
			if m.Role == "leader" && m.WebAddress != issuer {
				return nil
			} else if m.Role == "follower" && m.WebAddress != issuer {
				_, _ = c.Tool("masters", "transfer", m.Address).Wait(webLimit) // the next poll shows the result
				break
			}
		}
		return errors.Join(err, errors.New("not yet"))
	})
	b.until("($('#verdict a')?.click(), location.host != '"+issuer+"' && !location.hash && $('#events')?.innerText)", "wall@")
}
