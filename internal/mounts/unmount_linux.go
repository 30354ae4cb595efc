package mounts

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

// Unmount removes the topmost FUSE mount at a path. The flags are those of umount2(2). Users other
// than root go through fusermount3, which removes only their own mounts and cannot force. A mount
// that is in use gives EBUSY.
func Unmount(path string, flags int) error {
	if os.Geteuid() == 0 {
		return unix.Unmount(path, flags|unix.UMOUNT_NOFOLLOW)
	}
	how := "-u"
	if flags&unix.MNT_DETACH != 0 {
		how = "-uz"
	}
	err := Fusermount(nil, how, "--", path)
	if err != nil && strings.HasSuffix(strings.ToLower(strings.TrimSuffix(err.Error(), ".")), " busy") {
		return fmt.Errorf("%w: %w", unix.EBUSY, err)
	}
	return err
}

// Fusermount runs the set-user-ID fusermount3 and returns its message as the error. When it mounts,
// it sends the FUSE descriptor on the socket.
func Fusermount(socket *os.File, args ...string) error {
	path, err := exec.LookPath("fusermount3")
	if os.Getenv("PATH") == "" { // mount(8) and umount(8) remove it
		path, err = exec.LookPath("/bin/fusermount3")
	}
	if err != nil {
		return errors.New("fusermount3 is not installed; install the fuse3 package (apt-get install fuse3) or mount as root")
	}
	var message bytes.Buffer
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "LC_ALL=C"), &message
	if socket != nil {
		cmd.Env, cmd.ExtraFiles = append(cmd.Env, "_FUSE_COMMFD=3"), []*os.File{socket}
	}
	err = cmd.Run()
	if text := strings.TrimSpace(message.String()); err != nil && text != "" {
		return errors.New(text)
	}
	return err
}
