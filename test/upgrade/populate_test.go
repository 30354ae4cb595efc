//go:build release

package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// Large files are compressible, but differ in every block.
const populate = `set -e; mkdir tree; cd tree
mkdir -p a/b/c many empty-dir; : >empty; echo small >a/b/c/small
printf '%4000d\n' $(seq 600) >large
cp --reflink=auto large shared
echo end | dd of=sparse bs=1 seek=5000000 status=none
head -c 100000 large >punched; fallocate -p -o 5000 -l 20000 punched
ln a/b/c/small hardlink; ln -s a/b/c/small symlink; ln -s nowhere dangling
mkfifo fifo; mknod device c 1 3
for i in $(seq 20); do echo $i >many/$i; done
echo odd >"$(printf 'space \303\244 \377')"; : >"$(printf '%0255d' 0)"
setfattr -n user.text -v value large; setfattr -n user.binary -v 0x00ff00 a
setfacl -m u:1234:rw punched; setfacl -d -m g:99:rx a/b
chown 1000:100 empty; chmod 4755 empty; chmod 1777 many; touch -d @-86400.5 empty
sync . large shared sparse punched hardlink many/* space*`

const modify = `set -e; cd tree
echo changed | dd of=shared bs=1 seek=1500000 conv=notrunc status=none
rm many/1?; mv many/2 many/3; mv a/b/c a/moved
echo reused >a/b/inherits; truncate -s 50001 punched; setfattr -n user.later -v 1 sparse
sync . shared punched a/b/inherits`

// populatePolicies runs once tree/coded is erasure-coded and tree/pair has two replicas.
const populatePolicies = `set -e; cd tree
printf '%4000d\n' $(seq 1001 1850) >coded/partial
printf '%4000d\n' $(seq 2001 2300) >coded/holes; fallocate -p -o 70000 -l 200000 coded/holes
echo replicated >coded/small; printf '%4000d\n' $(seq 30) >pair/file
echo public >exported/public; echo private >exported/private; chmod 600 exported/private
mknod whiteout c 0 0; setfattr -n trusted.text -v value sparse; touch -a -d @1234567890.5 fifo
sync . coded/* pair/* exported/*`

// modifyPolicies leaves an encoding in the log, after the checkpoint.
const modifyPolicies = `set -e; cd tree
printf '%4000d\n' $(seq 3001 3270) >coded/later; sync coded/later`

const populateTiers = `set -e; cd tree/tiered
printf '%4000d\n' $(seq 4001 4550) >large; echo cold >small; sync . large small`

func init() {
	// Leaves a synced, growing file and an unlinked file open.
	cluster.Register("journal", func(args []string) error {
		for _, name := range []string{"unlinked", "journal"} {
			f, err := os.Create(filepath.Join(args[0], name))
			if err != nil {
				return err
			}
			defer f.Close()
			if name == "unlinked" {
				err = os.Remove(f.Name())
			}
			for i := 0; i < 20 && err == nil; i++ {
				if _, err = fmt.Fprintln(f, "record", i); err == nil {
					err = f.Sync()
				}
			}
			if err != nil {
				return err
			}
		}
		fmt.Println("synced")
		time.Sleep(cluster.JobLimit)
		return nil
	})
}
