package operators

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestCopyLikeCp(t *testing.T) {
	cluster.NeedsLeases(t) // the mount must see each replaced file at once
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, ChunkSize: 4 << 20})
	c.ShareCredentials(1000)
	m := c.Mount()
	for _, script := range []string{
		// Holes, also between clients and within a chunk. Reading a terabyte would take minutes.
		`truncate -s 1T huge; echo x | dd of=huge bs=1 seek=5000000000 conv=notrunc
		$distrifs cp huge :/; $distrifs cp :/huge localhost:${DISTRIFS_MASTER##*:}:huge2; $distrifs cp :huge2 back
		for f in $mnt/huge $mnt/huge2 back; do
			test $(stat -c %s $f) = $((1 << 40)); test $(du -m $f | cut -f1) -le 4; cmp -i 4999000000 -n 2000000 huge $f
		done
		for at in 0 70000 1048575 3000000 4194303 9000000; do echo xy | dd of=spots bs=1 seek=$at conv=notrunc; done
		$distrifs cp spots :/; $distrifs cp :/spots back; cmp spots back; test $(du -k back | cut -f1) -lt 100
		$distrifs cp :/spots /dev/stdout | cmp - spots`,

		// Archives, there and back, and once more over the first copy.
		`mkdir -p t/d; echo one >t/f; ln t/f t/d/hard; ln -s f t/link; mkfifo t/fifo; mknod t/null c 1 3
		chown 7:8 t/f; setfattr -n user.a -v b t/f t/d; setfacl -m u:9:rw t/f; setfacl -dm u:9:r t/d; setcap cap_chown=p t/f
		$distrifs cp -a t :/; $distrifs cp -a t :/; $distrifs cp -a :/t :/t2; $distrifs cp -av :/t2 back | grep hard
		show() { (cd $1; find . | sort | xargs stat -c '%N %f %h %u:%g %t:%T %y'; find . | sort | xargs getfattr -hdm- -ehex); }
		diff <(show t) <(show $mnt/t); diff <(show t) <(show back); test back/f -ef back/d/hard`,

		// Every failure gets a line, and the rest is copied with its attributes.
		`mkdir -m 777 $mnt/pub; chmod 755 .; mkdir -p s/a-closed; for f in b-secret c; do echo $f >s/$f; done
		setfattr -n user.a -v b s/c; chmod 444 s/c; chmod 700 s/a-closed s/b-secret; touch -d 2001-02-03 s
		if ` + asUser + `$distrifs cp -a nowhere s :/pub 2>err; then exit 1; fi
		cat err; test $(wc -l <err) = 3; grep nowhere err; grep a-closed err; grep b-secret err
		cmp s/c $mnt/pub/s/c; getfattr -n user.a $mnt/pub/s/c; test $(stat -c %Y s) = $(stat -c %Y $mnt/pub/s)
		echo new >new; if ` + asUser + `$distrifs cp new :/pub/s/c; then exit 1; fi
		if ` + asUser + `$distrifs cp -f s/b-secret :/pub/s/c; then exit 1; fi; cmp s/c $mnt/pub/s/c
		` + asUser + `$distrifs cp -f new :/pub/s/c; cmp new $mnt/pub/s/c
		touch -d 2001-02-03 old; $distrifs cp -u old :/pub/s/c; cmp new $mnt/pub/s/c
		touch -d tomorrow old; $distrifs cp -u old :/pub/s/c; cmp old $mnt/pub/s/c`,

		// Streams.
		`head -c 5000000 /dev/urandom >data
		cat data | $distrifs cp - :/stdin; $distrifs cp <(cat data) :/pipe; cat data | $distrifs cp /dev/stdin :/dev
		$distrifs cp :/stdin :/pipe :/dev - | cmp - <(cat data data data)
		if $distrifs cp - :/pipe <$mnt/pipe || $distrifs cp - :/pipe <. || $distrifs cp - :/ <data; then exit 1; fi
		cmp data $mnt/pipe; $distrifs cp /dev/null :/pipe; test ! -s $mnt/pipe
		mkfifo idle; exec 3<>idle; $distrifs cp idle :/idle & until test -e $mnt/.distrifs-*; do sleep 0.01; done
		kill $!; status=0; wait $! || status=$?; test $status = 1; test ! -e $mnt/idle -a ! -e $mnt/.distrifs-*`,

		// Only a whole copy gets its name. A replaced file keeps its attributes and its other names.
		`mkdir $mnt/w; echo old >$mnt/w/old; chown 7:8 $mnt/w/old; chmod 640 $mnt/w/old; setfattr -n user.a -v b $mnt/w/old
		mkfifo slow; exec 3<>slow; echo whole >whole
		for name in new old; do
			$distrifs cp slow :/w/$name & head -c 3M /dev/urandom >&3; kill -KILL $!; wait $! || true
		done
		test ! -e $mnt/w/new; test $(<$mnt/w/old) = old
		$distrifs cp -n whole :/w/new; $distrifs cp whole :/w/old; cmp whole $mnt/w/new; cmp whole $mnt/w/old
		test $(stat -c %u:%g:%a $mnt/w/old) = 7:8:640; getfattr -n user.a $mnt/w/old
		ln $mnt/w/old $mnt/w/link; $distrifs cp /dev/null :/w/old; test ! -s $mnt/w/link
		chmod 666 $mnt/w/new; chmod 777 $mnt/w; chmod 755 .; echo other >other
		` + asUser + `$distrifs cp other :/w/new; cmp other $mnt/w/new; test $(stat -c %u $mnt/w/new) = 0
		touch under bound; mount --bind under bound; trap 'umount bound' EXIT; $distrifs cp :/w/new bound; cmp other under`,

		// A move into a volume could not notice the changes during a copy.
		`mkdir -p $mnt/m/vol; $distrifs volume create :/m/vol; echo kept >$mnt/m/file
		said=$(! $distrifs mv :/m/file :/m/vol 2>&1); grep 'cross-device.*cp -a' <<<$said; test $(<$mnt/m/file) = kept`,

		// Local names with colons.
		`echo a >:there; echo b >host:9420:there; $distrifs cp :there host:9420:there :/; $distrifs cp :/:there log-12:30:45
		cmp :there log-12:30:45; cmp host:9420:there $mnt/host:9420:there`,
	} {
		c.Shell(t.TempDir(), withTool(t, c)+fmt.Sprintf("umask 022; mnt=%q\n", m.Path)+script)
	}
}

func TestCopyExplainsAHardLinkAcrossVolumes(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 2, Memory: true, Background: -1})
	dir := t.TempDir()
	c.Shell(dir, "mkdir v; touch a; ln a v/b")
	tool(t, c, 0, "", "volume", "create", ":/v")
	tool(t, c, 1, "is in a different volume", "cp", "-a", "-T", dir, ":/")
}
