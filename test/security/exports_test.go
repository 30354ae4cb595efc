package security

import (
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// secureProjects starts a secure cluster with the directory /projects/a, which anyone may write to.
func secureProjects(t *testing.T, o cluster.Options) *cluster.Cluster {
	o.Secure, o.Memory, o.ChunkSize = true, true, 1<<20
	c := cluster.Start(t, o)
	files := c.Client().OS(t.Context())
	expect.NoError(t, files.MkdirAll("/projects/a", 0o755), files.Chmod("/projects/a", 0o777))
	return c
}

func mountExport(c *cluster.Cluster, name string, export *pb.Export) *cluster.Mount {
	return c.Mount("--credentials", c.Join(name, auth.RoleClient, export))
}

// fails runs a line that must fail with a message.
func (u terminal) fails(line, message string) {
	u.t.Helper()
	if out, errs, code := u.try(line); code == 0 || !strings.Contains(errs, message) {
		u.t.Errorf("%s: exit status %d, want %q\n%s%s", line, code, message, out, errs)
	}
}

func TestRootSquashOnAMount(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	t.Parallel()
	c := secureProjects(t, cluster.Options{Chunkservers: 1})
	admin, squashed := c.Mount(), mountExport(c, "squashed", &pb.Export{Path: "/projects/a", RootSquash: true})
	root := newTerminal(t, c).with("A="+admin.Path+"/projects/a", "S="+squashed.Path, "LC_ALL=C")
	user := root.with("HOME=/nonexistent", "PATH=/usr/bin:/bin")
	user.user = &syscall.Credential{Uid: 1000, Gid: 1000}
	root.ok(`chmod o+rx . ..; cd $A; install -m 711 /bin/true exec-only; echo secret >secret; chmod 600 secret
		echo public >public; echo a >log; chmod 622 log; echo a >set-id; chmod 6777 set-id`)

	t.Log("ordinary users work as anywhere else")
	user.ok(`cd $S; ./exec-only; echo b >>log; echo b >>set-id; mkdir -m 700 home; cd home
		install -m 100 /bin/true own; ./own
		umask 333; exec 3>readonly; umask 22; echo 12345 >&3; perl -e 'open F, ">&=3"; truncate F, 2 or die $!'; exec 3>&-
		exec 3>setuid; echo a >&3; chmod 4755 setuid; exec 3>&-
		echo a >cleared; chmod 4755 cleared; echo b >>cleared
		head -c 3000000 /dev/urandom >large; cp large copy; sync copy; ln copy link; cmp large link
		git init -q repo; cd repo; seq 30 | xargs touch; git add .; git -c user.name=a -c user.email=a@b commit -qm a
		git gc -q; git fsck; test $(ls | wc -l) = 30; cd ..; rm -rf repo; sync .`)
	user.fails("cat $S/exec-only", "Permission denied")
	root.ok(`cd $A; cmp home/large home/copy; stat -c '%n %a %u %s' log set-id home/{readonly,setuid,cleared}`,
		"log 622 0 4", "set-id 777 0 4", "readonly 444 1000 2", "setuid 4755 1000 2", "cleared 755 1000 4")

	t.Log("root is nobody")
	root.ok("cd $S; cat public; mkdir dir; for n in 1 2 3; do echo $n >dir/$n; chmod 600 dir/$n; done; mv dir/3 dir/4; sync dir", "public")
	for _, line := range []string{"cat secret", "echo x >>public", "truncate -s 0 public", "ls home", "cat home/own", "touch home/new", "home/own"} {
		root.fails("cd $S; "+line, "Permission denied")
	}
	for _, line := range []string{"chown 0 dir/1", "chgrp 0 dir/1", "chmod 666 public", "mknod dir/disk b 8 0"} {
		root.fails("cd $S; "+line, "Operation not permitted")
	}
	root.ok("sync $S/dir; cd $A; stat -c '%n %a %u %g' dir/*; cat dir/4 public", "dir/1 600 65534 65534", "dir/4 600 65534 65534", "3\npublic")

	t.Log("a write is refused before it is acknowledged, or not at all")
	if !cluster.WithoutLeases() { // otherwise the writer learns of another mount's chmod when it closes
		root.ok(`install -m 666 /dev/null $A/taken; exec 3>$S/taken; echo kept >&3; chmod 600 $A/taken
			if echo refused >&3; then exit 1; fi; exec 3>&-; test "$(cat $A/taken)" = kept`)
	}
	root.ok("if grep 'level=ERROR' " + squashed.Log + "; then exit 1; fi")
}

func TestSubtreeAndReadOnlyExports(t *testing.T) {
	t.Parallel()
	c := secureProjects(t, cluster.Options{Chunkservers: 1})
	admin := c.Mount()
	u := newTerminal(t, c).with("A="+admin.Path, "LC_ALL=C")
	u.ok(`cd $A; echo outside >other; cd projects; echo inside >a/file; mkdir a/dir; ln a/file stray
		ln -s /other a/absolute; ln -s ../../other a/relative; ln -s /projects/a/file a/back`)
	u.refused("distrifs token create --role client --export /projects/a", "hard links", `"file"`)
	u.ok("rm $A/projects/stray")
	credentials := c.Join("reader", auth.RoleClient, &pb.Export{Path: "/projects/a", ReadOnly: true})
	u = u.with("R="+c.Mount("--credentials", credentials).Path, "C=--credentials="+credentials)

	t.Log("the edge of a volume is that of a filesystem")
	u.fails("ln $A/other $A/projects/a/link", "cross-device")
	u.ok("cd $A/projects; echo moved >new; mv new a/dir/; mv a/dir out; mv out a/dir; cat $R/dir/new", "moved")
	// The mount changes its own new directories without asking the master, but must not do these.
	u.ok("cd $A; mkdir to projects/a/from; touch {to,projects/a/from}/{1,2,3} projects/a/from/4")
	for _, call := range []func(from, to string) error{os.Rename, os.Link} {
		if err := call(admin.Path+"/projects/a/from/4", admin.Path+"/to/4"); !errors.Is(err, syscall.EXDEV) {
			t.Errorf("out of the volume: %v", err)
		}
	}

	t.Log("paths are those of the cluster")
	u.ok("for p in file back ../a/file; do distrifs cat $C :/projects/a/$p; done; cat $R/file", strings.Repeat("inside\n", 4))
	for _, path := range []string{"/other", "/projects/b", "/projects/a/absolute", "/projects/a/relative", "/projects/a/../../other"} {
		u.refused("distrifs cat $C :"+path, `limited to "/projects/a"`)
	}
	u.refused("distrifs ls $C :/", `limited to "/projects/a"`)
	u.refused("distrifs rm $C :/projects/a/file", "read-only")
	u.fails("touch $R/new", "Read-only file system")
	u.ok("grep \"$R .* ro,\" /proc/self/mounts")

	t.Log("an open file outlives its session")
	u.ok(`exec 3<$R/file; id=$(distrifs sessions list | grep -F "$R" | awk '{print $1}'); distrifs sessions end $id
		until distrifs sessions list | grep -F "$R" >/dev/null; do sleep 0.1; done; cat <&3`, "inside")

	ctx := context.Background()
	sdk, err := client.Dial(ctx, c.MasterList(), client.Options{Credentials: credentials, Subfolder: "/projects/a/dir"})
	expect.NoError(t, err)
	defer sdk.Close()
	if _, err := sdk.Stat(ctx, "/../new"); err != nil || sdk.Export() != (client.Export{Path: "/projects/a", ReadOnly: true}) {
		t.Errorf("below the export %+v: %v", sdk.Export(), err)
	}
}

func TestExportUnderLoadAndAcrossAFailover(t *testing.T) {
	t.Parallel()
	c := secureProjects(t, cluster.Options{Masters: 3, Chunkservers: 2})
	admin := c.NewMount()
	admin.Args[len(admin.Args)-2] += ":/projects/a"
	admin.Launch()
	admin.WaitReady()
	load := c.Load(admin)
	load.Progress()
	load.Start(mountExport(c, "squashed", &pb.Export{Path: "/projects/a", RootSquash: true}))
	load.Verify()
	c.Join("outer", auth.RoleClient, &pb.Export{Path: "/projects"})
	c.FailOver(cluster.KillLeader)()
	load.Verify()
	load.Finish()
	u := newTerminal(t, c)
	u.refused("distrifs mv :/projects/a/load-0 :/projects/moved", "cross-device")
	u.eventually("distrifs fsck") // it refuses until the chunkservers have reported to the new leader
}
