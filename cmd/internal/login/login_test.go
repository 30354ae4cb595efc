package login

import "testing"

func TestInLogin(t *testing.T) {
	for cgroups, want := range map[string]bool{
		"0::/user.slice/user-0.slice/session-3.scope\n":                                     true,
		"0::/user.slice/user-1000.slice/user@1000.service/app.slice/vte-spawn-1.scope\n":    true,
		"4:memory:/user.slice\n1:name=systemd:/user.slice/user-0.slice/session-c1.scope\n":  true,
		"4:memory:/user.slice/user-0.slice/session-3.scope\n0::/system.slice/own.service\n": false,
		"0::/user.slice/user-0.slice/user@0.service/app.slice/own.service\n":                false,
		"0::/user.slice/user-0.slice/session-3.scope/made-by-hand\n":                        false,
		"0::/system.slice/mnt-distrifs.mount\n":                                             false,
		"0::/system.slice/docker-1234.scope\n":                                              false,
		"0::/\n":                                                                            false,
		"0:\n":                                                                              false,
		"":                                                                                  false,
	} {
		if got := inLogin(cgroups); got != want {
			t.Errorf("%q: got %v, want %v", cgroups, got, want)
		}
	}
}
