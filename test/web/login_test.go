package web

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
)

func TestSecureClusterAsksForALogin(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Memory: true, MasterArgs: withPage})
	operator, client := c.Join("operator", auth.RoleAdmin, nil), c.Join("user", auth.RoleClient, nil)
	newLogin := func() (login struct{ URL, Code string }) {
		must(t, json.Unmarshal([]byte(tool(t, c, 0, "#code=", "web", "login", "--json", "--credentials", operator)), &login))
		return login
	}
	tool(t, c, 1, "admin", "web", "login", "--credentials", client)
	tool(t, c, 2, "admin", "health", "--credentials", client)
	tool(t, c, 0, "Your data is safe", "health")

	login := newLogin()
	page, _, _ := strings.Cut(login.URL, "#")
	for path, want := range map[string]int{"metrics": http.StatusOK, "api/state": http.StatusUnauthorized} {
		reply, err := http.Get(page + path)
		must(t, err)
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
	b.sees("#verdict", "Your data is safe")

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
