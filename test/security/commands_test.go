package security

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// The steps that `init` prints, a restore with the old keys, and one without.
func TestInitJoinAndRestore(t *testing.T) {
	t.Parallel()
	u := newTerminal(t, cluster.Bare(t)).at(fmt.Sprint("127.0.0.1:", cluster.FreePort(t)))
	store, laptop := u.on("store"), u.on("laptop")
	serve := func(dir string) *cluster.Job {
		master := u.background("exec distrifs-master --listen $M --replicas 1 --dead-after 2s --lease-time 1s --log-level debug --dir " + dir + " 2>>master.log")
		u.eventually("distrifs identities list")
		return master
	}
	stop := func(server *cluster.Job) {
		server.Signal(syscall.SIGTERM)
		server.Must()
	}
	const chunkserver = "exec distrifs-chunkd --dir disk --log-level debug 2>>chunkd.log"

	u.refused("distrifs init", "--dir is required")
	u.refused("distrifs init --rekey --dir m", "not the directory of a master")
	u.ok("distrifs init --dir m", "distrifs-master --dir "+u.path("m"), "distrifs token create", "distrifs join")
	u.refused("distrifs init --dir m", "already has")
	u.ok("distrifs init --dir listed --master m1,m2,m3", "--listen HOST:9420")
	u.ok("distrifs init --dir other", "--credentials "+u.path("other/credentials")) // the default stays the first's
	master := serve("m")
	u.refused("distrifs init --dir m", "already holds a cluster")
	u.refused("distrifs init --dir m --rekey", "stopped master")

	u.ok("distrifs token create --role chunkserver >t1; distrifs token create --role client --name laptop >t2; distrifs token create --role admin >t3")
	store.ok("distrifs join <t1", "role chunkserver")
	laptop.ok(`distrifs join "$(cat t2)"`, "as laptop")
	chunkd := store.background(chunkserver)
	u.eventually("distrifs status | grep 'chunkservers  *1, 0 dead'")
	u.refused("distrifs init --dir disk", "a chunkserver's directory")
	laptop.ok("echo hello >file; distrifs cp file :/file; distrifs cat :/file; distrifs df", "hello", "Avail")
	u.ok("distrifs status >status; distrifs status --json >>status; distrifs token list --json >>status; distrifs backup b; cat status", "secure, 4 identities")
	u.private("m", 2)
	u.private("store", 1)
	noSecrets(u, []string{"t1", "t2", "t3"}, []string{"m/credentials/master.pem", "m/credentials/admin.pem", "store/chunkserver.pem", "laptop/client.pem"},
		[]string{"master.log", "chunkd.log", "m/audit.log", "status", "b"})

	stop(master)
	u.ok("distrifs restore b --dir r1", "master.pem", "init --rekey", "revocations")
	u.refused("distrifs-master --listen $M --dir r1 --log-level error", "init --rekey")
	u.ok("mkdir -m 700 r1/credentials; cp m/credentials/master.pem r1/credentials")
	master = serve("r1")
	laptop.eventually("distrifs cat :/file | grep hello")

	stop(master)
	stop(chunkd)
	u.ok("distrifs restore b --dir r2; distrifs init --rekey --dir r2", "rekeyed", "join --master", "--force")
	serve("r2")
	laptop.refused("distrifs ls :/")
	u.ok("distrifs token create --role chunkserver >t1")
	store.refused("distrifs join t1", "--force")
	store.ok("distrifs join --force t1")
	store.background(chunkserver)
	u.eventually("distrifs cat :/file | grep hello")
}

// noSecrets searches files for join tokens and private keys, in binary and in text.
func noSecrets(u terminal, tokens, credentials, files []string) {
	read := func(name string) []byte {
		text, err := os.ReadFile(u.path(name))
		if err != nil || len(text) == 0 {
			u.t.Fatalf("%s has %d bytes: %v", name, len(text), err)
		}
		return text
	}
	secrets := map[string][][]byte{}
	for _, name := range tokens {
		token, err := auth.ParseJoinToken(string(read(name)))
		expect.NoError(u.t, err)
		secrets[name] = [][]byte{token.Secret[:], []byte(token.Text())}
	}
	for _, name := range credentials {
		_, rest := pem.Decode(read(name))
		key, _ := pem.Decode(rest)
		if key.Type != "PRIVATE KEY" {
			u.t.Fatalf("the second block of %s is %s", name, key.Type)
		}
		secrets[name] = [][]byte{key.Bytes[len(key.Bytes)-32:], bytes.Split(pem.EncodeToMemory(key), []byte("\n"))[1]}
	}
	for _, file := range files {
		text := read(file)
		for name, forms := range secrets {
			for _, form := range append(forms, []byte(hex.EncodeToString(forms[0]))) {
				if bytes.Contains(text, form) {
					u.t.Errorf("%s contains the secret of %s", file, name)
				}
			}
		}
	}
}

func TestTokenCommands(t *testing.T) {
	t.Parallel()
	u := newTerminal(t, cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true}))
	u.ok("distrifs token create --role client --ttl 1s >expired")
	for line, cause := range map[string]string{
		"token":                                            "missing action: expected create, list or revoke",
		"token make":                                       "expected create, list or revoke",
		"token revoke":                                     "expected ID",
		"token revoke 0123":                                "no token",
		"token create":                                     "--role is required",
		"token create --role root":                         "invalid --role",
		"token create --role admin --read-only":            "need --role client",
		"token create --role client --export ''":           "absolute path",
		"token create --role client --export /absent":      "not found",
		"token create --role client --ttl 0s":              "at least 1s",
		"token create --role client --uses 2 --name twice": "--uses 1",
		"identities revoke stranger":                       "stranger",
		"ca renew":                                         "expected rotate",
		"join --credentials new </dev/null":                "holds no token",
		"join --credentials new ./absent":                  "no such file",
		"join --credentials new hello":                     "not a join token",
		"join --credentials none expired":                  "need a directory",
		"join $(cat expired) $(cat expired)":               "one token",
		"status --credentials absent":                      "distrifs join",
		"status --credentials none":                        "credentials",
	} {
		if out := u.refused("distrifs "+line, cause); out != "" {
			t.Errorf("%s printed %q", line, out)
		}
	}

	token := u.ok("distrifs token create --role client --uses 6 | tee token")
	if len(strings.Fields(token)) != 1 {
		t.Errorf("token create printed %q", token)
	}
	u.refused(`distrifs join --credentials new "$(sed -E 's/.{3}$//' token)"`, "mistyped")
	u.refused(`distrifs join --credentials new "$(sed s/client/admin/ token)"`, "mistyped")
	u.refused("distrifs join --credentials token/below token", "cannot save")
	u.ok(`printf '\r\n  %s \r\n' "$(cat token)" >crlf`)
	for i, how := range []string{`"$(cat crlf)"`, "crlf", "--token-file crlf", "- <crlf", "<crlf", "< <(fold -w 40 token)"} {
		u.ok(fmt.Sprintf("distrifs join --credentials c%d --name n%[1]d %s; distrifs ls --credentials c%[1]d :/", i, how), fmt.Sprint("as n", i))
	}
	u.refused("distrifs join --credentials new token", "already used")

	u.ok("distrifs mkdir :/project")
	var created struct{ ID, Token string }
	expect.NoError(t, json.Unmarshal([]byte(u.ok("distrifs token create --role client --export /project --read-only --root-squash --json")), &created))
	u.ok("distrifs token list", created.ID, "/project, read-only, root-squash")
	other := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	u.at(other.MasterList()).refused("distrifs join --credentials new "+created.Token, "not made by this cluster")
	u.at(other.MasterList()).refused("distrifs status", "cluster")
	u.ok("distrifs token revoke " + created.ID)
	u.refused("distrifs join --credentials new "+created.Token, "revoked")

	// A token that is pasted where a name belongs is never repeated, and revoking it works.
	u.ok("distrifs token create --role admin >pasted; cut -d- -f3 pasted >secret")
	u.refused("distrifs identities revoke $(cat pasted)", "token revoke")
	u.ok("! distrifs join --credentials new --token-file $(cat pasted) 2>said; ! distrifs masters remove $(cat pasted) 2>>said")
	u.ok("distrifs token revoke $(cat pasted) >>said; distrifs events >>said; ! grep -f secret said")
	u.refused("distrifs join --credentials new pasted", "revoked")
	u.eventually(`test "$(distrifs token list | wc -l)" = 1`)
	u.refused("distrifs join --credentials new expired", "expired")
	u.ok("test ! -e new/client.pem")
}

func TestRolesOfCommands(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	u := newTerminal(t, c)
	u.ok("echo private >file; chmod 600 file; distrifs cp -p file :/file; distrifs mkdir :/project")
	if os.Geteuid() == 0 {
		for _, line := range []string{"decommission 1", "cat :/file", "status", "masters list", "token create --role admin", "secure --credentials /tmp/none/x"} {
			u.nobody().refused("distrifs "+line, "credentials")
		}
	}

	// In one directory, file commands take the client's credentials and the others the administrator's.
	u.ok("distrifs token create --role client --read-only | distrifs join")
	u.refused("distrifs mkdir :/new", "read-only")
	u.ok("distrifs status; distrifs fsck; distrifs df; distrifs masters list", "secure")

	// A master's credentials are the way back.
	u.ok("rm " + auth.File(c.AdminDir(), auth.RoleAdmin))
	u.ok("distrifs df; distrifs cat :/file", "private")
	u.refused("distrifs status", "client")
	u.ok("distrifs doctor || test $? = 1", "accepts these credentials")
	u.refused("distrifs token create --role admin", "client")
	u.ok("distrifs token create --role admin --name again --credentials " + c.Master.Credentials + " | distrifs join")
	u.ok("distrifs identities list --json", `"name": "again"`)

	// Credentials that missed a rotation renew themselves at their next use.
	for _, line := range []string{"ls :/", "identities list", "status"} {
		u.ok("rm -rf offline; cp -a "+c.AdminDir()+" offline; distrifs ca rotate", "rotated")
		u.on("offline").ok("distrifs " + line)
	}
}

func TestRekeyRefusesAMemberOfAGroup(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Masters: 3, Chunkservers: 1, Memory: true})
	u, member := newTerminal(t, c), c.Masters[1]
	member.Stop()
	u.refused("distrifs init --rekey --dir "+member.Dir, "one of 3 masters")
	member.Launch()
	c.WaitMasters()
}

func TestRevokedMountFailsAndUnmounts(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true, MasterArgs: []string{"--lease-time", "1s"}})
	u, m := newTerminal(t, c), c.Mount("-o", "hard")
	u.ok("echo hello >mount-0/file; distrifs identities list", "mount-0")
	u.ok("distrifs identities revoke mount-0; distrifs identities list", "REVOKED")
	u.ok("distrifs events | grep 'revoked the identity'", "mount-0")
	// A hard mount would wait forever for servers that are merely unreachable.
	u.eventually("! cat mount-0/file")
	u.ok("! touch mount-0/new 2>&1", "Permission denied")
	u.ok("umount mount-0 || fusermount3 -u mount-0")
	m.Wait(cluster.StopLimit)
	u.refused("distrifs-mount -o credentials=credentials/mount-0 $M mount-0", "revoked")

	// The relative path must outlive the change of directory of a background mount.
	u.ok("distrifs token create --role client | distrifs join --credentials again")
	u.on("nowhere").ok("distrifs-mount -o credentials=again $M mount-0; cat mount-0/file", "hello")
	if os.Geteuid() == 0 {
		u.ok(`ln -s "$(command -v distrifs-mount)" mount.distrifs; ./mount.distrifs $M mount-0 -o remount,ro,credentials=$PWD/again`)
		u.refused("./mount.distrifs $M mount-0 -o remount,credentials=other", "credentials is "+u.path("again"))
	}
	u.ok("umount mount-0 || fusermount3 -u mount-0")
}

func TestUpSecure(t *testing.T) {
	t.Parallel()
	u := localTerminal(t)
	const down = "distrifs down --dir cluster"
	u.ok("$UP --chunkservers 2", "secure", "web login", u.path("cluster/credentials"))
	u.ok("echo hello >mnt/file; distrifs cat :/file; distrifs status", "hello", "secure, 4 identities")
	u.ok("mkdir two; distrifs-mount $M two; cat two/file; umount two || fusermount3 -u two", "hello")
	u.ok("grep '\"format\": 1,' cluster/cluster.json")
	if os.Geteuid() == 0 {
		u.nobody().refused("distrifs decommission 1", "credentials")
	}

	// It stays secure, grows, and replaces lost credentials, whatever the environment names.
	u.ok(down + "; rm cluster/credentials/admin.pem")
	u.refused("$UP --secure=false", "cannot be undone")
	u.with("DISTRIFS_CREDENTIALS=none", "DISTRIFS_SECURE=false").ok("$UP --masters 3 --chunkservers 3", "secure")
	u.ok("distrifs identities list; cat mnt/file", "master-2", "chunkserver-2", "hello")
	u.private("cluster", 7)

	// A master loses its directory while the cluster is down, and another while it is up.
	u.ok(down+"; rm -r cluster/master; $UP; cat mnt/file", "hello")
	var file struct {
		Processes []struct {
			Role       string
			Index, Pid int
		}
	}
	expect.NoError(t, json.Unmarshal([]byte(u.ok("cat cluster/cluster.json")), &file))
	for _, p := range file.Processes {
		if p.Role == "master" && p.Index == 1 {
			u.ok(fmt.Sprintf("kill -STOP %d; rm -r cluster/master-1; kill -KILL %[1]d", p.Pid))
		}
	}
	u.eventually("distrifs identities list | grep 'master-1.2 '; test $(distrifs masters list | grep -cE '(leader|follower) +alive') = 3")
	u.ok(down + " --purge; test ! -e cluster; test -z \"$(find config -type l)\"")
}

func TestOpenUpIgnoresDefaultCredentials(t *testing.T) {
	t.Parallel()
	u := localTerminal(t)
	u.ok("distrifs init --dir other --credentials config/distrifs/credentials")
	u.ok("cp other/credentials/master.pem config/distrifs/credentials; $UP --secure=false --chunkservers 1", "OPEN")
	u.ok("echo hello >mnt/file; distrifs cat :/file; distrifs status", "hello", "OPEN")
	u.refused("distrifs token create --role client", "distrifs secure")
	u.refused("distrifs status --credentials other/credentials") // no fallback
	u.ok("distrifs down --dir cluster")
	u.refused("$UP", "is open", "--secure=false", "distrifs secure")
	u.refused("distrifs-master --dir cluster/master --listen $M --log-level error", "is for cluster")
	u.on("nothing").refused("distrifs-master --dir cluster/master --listen $M --log-level error", "is open", "--secure=false", "distrifs secure")
	u.ok("DISTRIFS_SECURE=false $UP; cat mnt/file", "OPEN", "hello")
}

func TestBareMasterIsSecure(t *testing.T) {
	t.Parallel()
	u := newTerminal(t, cluster.Bare(t)).at(fmt.Sprint("127.0.0.1:", cluster.FreePort(t)))
	u.refused("distrifs-master --dir m --listen $M --credentials none", "--secure=false")
	u.refused("distrifs-master --dir m --listen $M --join 127.0.0.1:1", "distrifs join", "--secure=false")
	u.ok("test ! -e m")
	for range 2 {
		master := u.background("exec distrifs-master --dir m --listen $M")
		u.eventually("distrifs status --credentials m/credentials | grep 'secure, 2 identities'")
		u.refused("distrifs sessions list", "credentials")
		u.private("m", 2)
		master.Kill()
	}
}
