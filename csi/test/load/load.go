package load

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Record returns the nth line of a load's file.
func Record(n int) string { return fmt.Sprintf("%015d\n", n) }

// Run takes a directory and a file name, and never returns unless it cannot begin. From that working
// directory, it appends records to the locked file, and reads through a descriptor that it never
// opens again. It prints "synced N" after each record, and "error: TEXT" for each failure.
func Run(args []string) error {
	if err := os.Chdir(args[0]); err != nil {
		return err
	}
	name := args[1]
	still, err := os.OpenFile(name+".still", os.O_RDWR|os.O_CREATE|os.O_SYNC, 0o644)
	if err != nil {
		return err
	}
	if _, err := still.WriteString(Record(0)); err != nil {
		return err
	}
	for synced := 0; ; time.Sleep(10 * time.Millisecond) {
		err := appendRecords(name, still, &synced)
		fmt.Println("error:", err)
	}
}

func appendRecords(name string, still *os.File, synced *int) error {
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		record := Record(*synced)
		if _, err := file.WriteAt([]byte(record), int64(*synced*len(record))); err != nil {
			return err
		}
		if err := file.Sync(); err != nil {
			return err
		}
		*synced++
		fmt.Println("synced", *synced)
		if err := readOnly(still); err != nil {
			return errors.New("a mere reader failed: " + strings.ToUpper(err.Error())) // never a tolerated EIO
		}
	}
}

func readOnly(still *os.File) error {
	got := make([]byte, len(Record(0)))
	if _, err := still.ReadAt(got, 0); err != nil {
		return err
	}
	if string(got) != Record(0) {
		return fmt.Errorf("read %q", got)
	}
	return syscall.Statfs(".", new(syscall.Statfs_t)) // which the kernel never answers by itself
}

// Report is what a load has printed.
type Report struct {
	Synced int      // records
	EIO    int      // failures of the writer that a crash of the mount may cause
	Other  []string // all other failures
}

// Parse reads a load's output.
func Parse(output string) (r Report) {
	for line := range strings.Lines(output) {
		text, complete := strings.CutSuffix(line, "\n")
		switch count, ok := strings.CutPrefix(text, "synced "); {
		case !complete:
		case ok:
			r.Synced, _ = strconv.Atoi(count)
		case strings.HasSuffix(text, syscall.EIO.Error()):
			r.EIO++
		default:
			r.Other = append(r.Other, text)
		}
	}
	return r
}

// Verify checks that a load's file has every record that was synced.
func (r Report) Verify(content string) error {
	for n := range r.Synced {
		var ok bool
		if content, ok = strings.CutPrefix(content, Record(n)); !ok {
			return fmt.Errorf("record %d of %d is %.16q", n, r.Synced, content)
		}
	}
	return nil
}

// KillContainer kills a process and its children at once, as the out-of-memory killer does with a
// container.
func KillContainer(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	for _, child := range Children(pid) {
		syscall.Kill(child, syscall.SIGKILL) // it may have ended
	}
	return syscall.Kill(pid, syscall.SIGKILL)
}

// Children returns the processes whose parent is pid, without those that have ended.
func Children(pid int) (children []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		child, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		text, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		if len(fields) > 1 && fields[0] != "Z" && fields[1] == strconv.Itoa(pid) {
			children = append(children, child)
		}
	}
	return children
}
