//go:build slow

package packages

import (
	"os/exec"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// gateway returns a host with the cluster at /mnt/distrifs, and the shell blocks of the recipes.
func gateway(t *testing.T) (h *host, blocks []string) {
	if blocks = codeBlocks(t, "GATEWAYS.md", "sh"); len(blocks) != 5 {
		t.Fatalf("the page has %d shell blocks, and the tests run 5", len(blocks))
	}
	h = singleHost(t)
	h.addToFstab(t, 0)
	h.run(t, "systemctl start mnt-distrifs.mount; head -c 12M /dev/urandom >big")
	return h, blocks
}

func TestGatewayS3(t *testing.T) {
	program, err := exec.LookPath("versitygw")
	expect.NoError(t, err)
	h, blocks := gateway(t)
	expect.NoError(t, exec.Command("install", program, h.dir+"/root/root/").Run())
	h.run(t, "install versitygw /usr/local/bin\n"+blocks[0])
	h.await(t, "curl -s http://gateway:7070")
	h.run(t, blocks[1])
	h.run(t, `bucket=/mnt/other/s3/photos
		s3cmd put --multipart-chunk-size-mb=5 big s3://photos/big
		cmp big $bucket/big
		s3cmd cp s3://photos/big s3://photos/copy
		s3cmd get s3://photos/copy back; cmp big back
		s3cmd put /etc/hosts s3://photos/big; cmp /etc/hosts $bucket/big
		echo direct >$bucket/direct
		s3cmd del s3://photos/copy; test ! -e $bucket/copy`)
	h.expect(t, "s3cmd -q get s3://photos/direct - 2>/dev/null", "direct")
	h.expect(t, "s3cmd ls -r s3://photos | awk '{ print $NF }' | xargs", "s3://photos/2026/hosts s3://photos/big s3://photos/direct")
}

func TestGatewaySMB(t *testing.T) {
	h, blocks := gateway(t)
	h.run(t, blocks[2])
	const smb = "smb() { smbclient //gateway/shared -U alice%PASSWORD -c \"$1\"; }; share=/mnt/other/shared\n"
	h.run(t, smb+`smb 'mkdir d; put big d/big; rename d/big d/moved; setmode hosts +h'
		cmp big $share/d/moved
		echo appended | tee -a big >>$share/d/moved
		smb 'get D/MOVED back; allinfo hosts; del d/moved; rmdir d' >said
		cmp big back
		grep 'attributes: .*H' said`)
	h.expect(t, "cd /mnt/other/shared; stat -c '%n %u' *", "hosts 2001")
}

// TestGatewayNFS needs the kernel's NFS server and client.
func TestGatewayNFS(t *testing.T) {
	h, blocks := gateway(t)
	h.run(t, `truncate -s 3M big; printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >>/etc/nfs.conf`+"\n"+blocks[3]+blocks[4])
	t.Cleanup(func() { _, _ = h.try("umount -f /mnt/nfs; systemctl stop nfs-server") }) // a hard mount would outlive the host
	h.run(t, "findmnt -no OPTIONS /mnt/nfs | grep vers=4.2; cmp /etc/hosts /mnt/other/nfs/hosts")
	for _, version := range []string{"4.2", "3"} {
		h.run(t, `umount /mnt/nfs; mount -t nfs -o vers=`+version+` gateway:/mnt/distrifs/nfs /mnt/nfs
			here=/mnt/nfs/`+version+` there=/mnt/other/nfs/`+version+`
			mkdir $here; cp big $here/new; mv $here/new $here/big; cmp big $there/big
			echo appended | tee -a big >>$there/big; cmp big $here/big
			mkdir $there/many; (cd $there/many; touch $(seq 300)); test "$(ls $here/many | wc -l)" = 300

			install -d -g 3000 -m 770 $there/team
			setpriv --reuid 2001 --regid 2001 --groups 3000 cp /etc/hosts $here/team
			if setpriv --reuid 2001 --regid 2001 --clear-groups touch $here/team/no; then exit 1; fi

			exec 3<$here/big
			systemctl stop nfs-server; umount /mnt/distrifs; mount /mnt/distrifs; systemctl start nfs-server
			echo 1 | dd of=$here/big conv=notrunc,fsync status=none; echo 1 | dd of=big conv=notrunc status=none
			cmp big - <&3; exec 3<&-
			cmp big $there/big`)
	}
}
