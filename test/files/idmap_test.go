package files

import (
	"fmt"
	"maps"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/idmap"
	"github.com/distrifs/distrifs/test/kernels"
)

// podScript runs as root of a user namespace.
const podScript = `
	mkdir -m 1777 sticky; mkdir -m 700 private; mkdir shared; chgrp 2000 shared; chmod 2775 shared
	as 1001 touch sticky/{a,b,c} own; as 1001,1001,2000 mkdir shared/dir
	for who in 1002 1001 1001,1001,2000 0; do
		for call in "touch private/$who" "touch shared/$who" "mv sticky/a sticky/z" "rm sticky/b" "ln own link-$who" \
			"chgrp 2000 own" "chmod 2755 own" "touch -d 2001-01-01 own" "chown 1003 own" "cp -a own copy-$who"; do
			can as $who $call; stat -c '%a %u:%g' own
		done
	done
	for who in 1002 1001,1001,2000 0; do
		for call in "truncate -s 1" "fallocate -l 9" "cp /dev/null" "dd if=/dev/zero count=1 conv=notrunc of=file"; do
			rm -f file; echo text >file; chown 1001:2000 file; chmod 6777 file
			case $call in dd*) can as $who $call;; *) can as $who $call file;; esac; stat -c %a file
		done
	done
	rm file`

// setGIDScript has callers whose capabilities are not those of their user.
const setGIDScript = `
	with() { setpriv --reuid=$1 --regid=$1 --clear-groups --securebits +noroot --inh-caps $2 --ambient-caps $2 "${@:3}"; }
	for who in "1002 -all" "1002 +fsetid" "1002 +fowner" "1001 -all" "0 -all"; do
		for mode in 2666 6666; do
			for call in "chown : file" "truncate -s 1 file" "fallocate -l 9 file" "cp /dev/null file" "dd if=/dev/zero count=1 conv=notrunc of=file"; do
				rm -f file; echo text >file; chown 1001:2000 file; chmod $mode file
				can with $who $call; stat -c %a file
			done
		done
	done
	rm file`

// A pod's users get what they would get on an ID-mapped local filesystem, and the files belong to
// the pod's own IDs.
func TestIDMappedMounts(t *testing.T) {
	cluster.NeedsRoot(t, "for user namespaces")
	if kernels.FUSEIDMaps.Missing(t, "everything") {
		return
	}
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m, local := c.Mount(), t.TempDir()
	c.Shell("/", "mount -t tmpfs -o mode=755 tmpfs "+local)
	t.Cleanup(func() { c.Shell("/", "umount "+local) })
	pod := idmap.New(t, syscall.SysProcIDMap{ContainerID: 0, HostID: 100000, Size: 65536})
	mapped := map[string]string{local: pod.Mount(t, local), m.Path: pod.Mount(t, m.Path)}
	inPod := func(dir, prepare, script string) string {
		enter := fmt.Sprintf(`%s; exec nsenter -U -t %d bash -ec "$0"`, prepare, pod.PID)
		return c.Command(dir, "unshare", "--mount", "bash", "-ec", enter, script).Must()
	}

	all := maps.Clone(aclScripts)
	delete(all, "inheritance")                            // it is long, and the same for every caller
	delete(all, "removing an absent one changes nothing") // tmpfs changes the ctime, unlike ext4
	all["pod"], all["capabilities"] = podScript, setGIDScript
	for _, view := range []struct {
		name, prepare string
		scripts       map[string]string
	}{
		{"alone", "umount -i -l $plain", all},
		{"beside the plain mount", "true", map[string]string{"pod": podScript, "set-group-id": all["set-group-id"]}},
		{"with a mapping that cannot be found", "umount -i -l $mapped", map[string]string{"pod": podScript}},
	} {
		for name, script := range view.scripts {
			results := func(plain string) string {
				dir := "/" + view.name + ", " + name
				c.Shell(plain, "mkdir '."+dir+"'")
				prepare := strings.NewReplacer("$plain", plain, "$mapped", mapped[plain]).Replace(view.prepare)
				return inPod(mapped[plain]+dir, prepare, as+script) + c.Shell(plain+dir, "find . -printf '%p %m %U:%G\n' | sort")
			}
			if got, want := results(m.Path), results(local); got != want {
				t.Errorf("%s, %s: - local filesystem, + mount\n%s", view.name, name, diff(t, want, got))
			}
		}
	}

	c.Shell(m.Path, "mkdir -m 777 limited")
	c.Tool("quota", "set", ":/limited", "--user", "1001", "--inodes", "1").Must()
	if out, err := m.Restart(); err != nil {
		t.Fatal(err, out)
	}
	inPod(mapped[m.Path]+"/limited", "umount -i -l "+m.Path, `
		user() { setpriv --reuid=$1 --regid=$1 --clear-groups "${@:2}"; }
		user 1001 touch one; user 1002 touch two three
		user 1001 touch four 2>&1 | grep 'quota exceeded'
		chown 1001 two 2>&1 | grep 'quota exceeded'`)

	if _, err := pod.Try(c.Mount("-o", "noidmap").Path); err != unix.EINVAL {
		t.Errorf("an ID-mapped mount despite noidmap: %v", err)
	}
}

// Overlayfs calls with the capabilities of the user who mounted it, which no request says.
func TestUsersOfAnOverlay(t *testing.T) {
	cluster.NeedsRoot(t, "to mount")
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	const script = as + `
		cd $(mktemp -dp .); chmod 755 .
		mkdir lower upper work merged; mkdir -p lower/dir/sub; echo one | tee lower/dir/{theirs,mine}
		chown 1002:2000 lower/dir{,/theirs}; chmod 3777 lower/dir; chmod 666 lower/dir/theirs; chown 1001 lower/dir/{mine,sub}
		mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged; cd merged/dir
		as 1001 touch theirs; as 1001 mv mine moved; as 1001 mkdir new; chmod 700 new
		if as 1001 rm -f theirs; then exit 1; fi
		test "$(stat -c '%n %a %u:%g' . * | xargs)" = '. 3777 1002:2000 moved 644 1001:0 new 2700 1001:2000 sub 755 1001:0 theirs 666 1002:2000'
		as 1001 sh -ec 'echo two >mine; rm -r sub; mkdir sub'
		test "$(stat -c %u mine sub | xargs) $(cat mine)" = '1001 1001 two'`
	for _, m := range []*cluster.Mount{c.Mount(), c.Mount("-o", "noidmap")} {
		c.Command(m.Path, "unshare", "--mount", "bash", "-ec", script).Must()
	}
}
