package operators

import (
	"fmt"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// sampleTree is what each comparison starts from.
const sampleTree = `umask 022; mkdir -p a/sub b pub; chmod 777 pub
echo one >a/f; echo two >b/f; echo three >f; echo four >suid; chown 12345 suid; chmod 6755 suid
ln f hard; ln -s f link; ln -s a/sub deep; ln -s nowhere dangling; ln -s ../pub b/sub
`

// showTree prints names, types, modes, owners and contents.
const showTree = `find . -mindepth 1 -printf '%p %y %m %U %l\n' | sort; grep -r . . | sort`

// asUser marks a command that an unprivileged user runs.
const asUser = "setpriv --reuid 1000 --regid 1000 --clear-groups "

// withTool returns a script's first lines, after which all users can run distrifs on the cluster.
func withTool(t *testing.T, c *cluster.Cluster) string {
	return fmt.Sprintf("export DISTRIFS_MASTER=%s; exec 9<%q; distrifs=/proc/self/fd/9\n", c.Master.Address, cluster.Binary(t, "distrifs"))
}

// In the commands, @ starts a remote path; other paths go through a mount of the same cluster.
func TestCommandsMatchCoreutils(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Memory: true})
	m := c.Mount()
	c.ShareCredentials(1000)
	for i, command := range []string{
		"rm -r @a/sub/..", "rm -r @a/. @a/sub/../ @a/./", "rm @f/ @link/ @nowhere/../f", "rm @deep/../f", "rm -r @deep @b/",
		"mv @link @f", "mv @f @hard", "mv @a/f @b/f @pub", "mv @a/. @c", "mv @a/sub/.. @c", "mv @deep/ @c", "mv @a @deep",
		"mv @f @suid/", "mv @a @c/", "mv @f @deep/..", "mv @f @link",
		"mkdir -p @dangling", "mkdir -p @x/../y/.", "mkdir @deep/../x/",
		"cp f @f", "cp @f f", "cp hard @link", "cp @hard link", "cp -r link @f", "cp -r @link link", "cp -r a @.",
		"cp @f @dangling", "cp @f dangling", "cp @a/f @b/f @pub", "cp -r @a/. @pub", "cp -r @a/sub @b", "cp -r @b/. @deep",
		"cp @f deep/..", "cp -r @f @new/", "cp -r @a @new/", "cp /proc/version @new", "cp @f /dev/null",
		"cp @suid @new", "cp suid @new", "cp @suid new", "cp -p @suid @new", "cp -p @suid @link", "cp -p @suid link",
		"cp @nowhere @a @f @pub", "cp -R nowhere a @pub", "cp -n @f @a/f", "cp -rT @a @b", "cp -a @link @f @hard @pub",
		asUser + "cp -p @suid @pub", asUser + "cp -p @suid pub",
	} {
		run := func(dir, command string) string {
			return c.Shell(dir, fmt.Sprintf("%smkdir -m 755 %d; cd %[2]d; %s%s 2>/dev/null || echo refused; %s",
				withTool(t, c), i, sampleTree, command, showTree))
		}
		bare := strings.TrimPrefix(command, asUser)
		ours := strings.TrimSuffix(command, bare) + "$distrifs " + strings.ReplaceAll(bare, "@", fmt.Sprintf(":/%d/", i))
		if got, want := run(m.Path, ours), run(t.TempDir(), strings.ReplaceAll(command, "@", "")); got != want {
			t.Errorf("%s leaves\n%s\nbut with coreutils\n%s", command, got, want)
		}
	}
}

func TestCopyComparesByClusterAndInode(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Open: true}) // a job has the credentials of one
	other := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Open: true})
	for _, c := range []*cluster.Cluster{c, other} { // with the same inode numbers
		c.Shell(t.TempDir(), withTool(t, c)+`mkdir -p top/sub; echo $DISTRIFS_MASTER >top/sub/f; $distrifs cp -r top :/`)
	}
	sub := c.NewMount()
	sub.Args[len(sub.Args)-2] += ":/top/sub"
	sub.Launch()
	sub.WaitReady()
	c.Shell(t.TempDir(), withTool(t, c)+fmt.Sprintf("sub=%q other=%s", sub.Path, other.Master.Address)+`
		alias=localhost:${DISTRIFS_MASTER##*:}
		refused() { ! $distrifs "${@:2}" 2>err && grep "$1" err; }
		touch bound; mount --bind $sub/f bound; trap 'umount -i -l bound' EXIT
		for name in $sub/f bound $alias:/top/sub/f; do
			refused 'same file' cp $name :/top/sub/f
			refused 'same file' cp :/top/sub/f $name
		done
		refused 'into itself' cp -r $sub :/top/sub/copy
		refused 'into itself' cp -r :/top $alias:/top/sub
		test "$(ls $sub)" = f
		refused 'into itself' cp -r :/top $sub
		$distrifs cp $sub/f $other:/top/sub/f
		$distrifs cp $other:/top/sub/f :/top/sub/f
		refused 'different clusters' mv :/top/sub/f $other:/g
		$distrifs mv :/top/sub/f $alias:/g
		test "$($distrifs cat :/g)" = $DISTRIFS_MASTER`)
}
