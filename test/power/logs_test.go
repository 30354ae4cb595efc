package power

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// A log is rotated after a cut, once it has that many bytes.
const rotateAt = 3 << 19

// The ledger has two sizes for each log.
func written(log string) string { return log + ".written" }
func synced(log string) string  { return log + ".synced" }

// openLogs stay open, as a service's do.
var openLogs = map[string]*os.File{}

func (o *order) appendTo(log string) (err error) {
	if openLogs[log] == nil {
		if openLogs[log], err = os.OpenFile(log, os.O_WRONLY|os.O_APPEND, 0); err != nil {
			return err
		}
	}
	from := o.Ledger[written(log)]
	to := from + 1 + o.random.IntN(60000)
	o.note(written(log), to)
	_, err = openLogs[log].Write(content(0, to)[from:])
	return err
}

func (o *order) syncLog(log string) error {
	if err := openLogs[log].Sync(); err != nil {
		return err
	}
	o.note(synced(log), o.Ledger[written(log)])
	return nil
}

func appendRecord(o *order, n int) error {
	if err := o.appendTo("log"); err != nil {
		return err
	}
	switch o.random.IntN(8) {
	case 0, 1, 2, 3:
		return o.syncLog("log")
	case 4, 5:
		defer delete(openLogs, "log")
		return openLogs["log"].Close()
	case 6:
		return copyLog(o, n)
	}
	return nil
}

// appendAndCopy makes each append clone the chunk that the last copy shares.
func appendAndCopy(o *order, n int) error {
	if err := o.appendTo("log"); err != nil {
		return err
	}
	if o.sometimes() {
		if err := o.syncLog("log"); err != nil {
			return err
		}
	}
	return copyLog(o, n)
}

// copyLog shares the log's chunks, because io.Copy uses copy_file_range.
func copyLog(o *order, n int) error {
	from, err := os.Open("log")
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(fmt.Sprint("copy-", n))
	if err != nil {
		return err
	}
	size, err := io.Copy(to, from)
	if err = errors.Join(err, to.Close()); err != nil || !o.sometimes() {
		return err
	}
	if err := syncPath(to.Name()); err != nil {
		return err
	}
	o.note(to.Name(), int(size))
	return nil
}

// checkLog removes the copies.
func checkLog(o *order) error {
	for n := o.Ledger["checked"] + 1; n <= o.Ledger[begun]; n++ {
		name := fmt.Sprint("copy-", n)
		got, err := os.ReadFile(name)
		if errors.Is(err, os.ErrNotExist) && o.Ledger[name] == 0 {
			continue
		} else if err != nil {
			return err
		}
		if err := requirePrefix(got, content(0, o.Ledger[written("log")]), o.Ledger[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	o.note("checked", o.Ledger[begun])
	return errors.Join(o.checkAppended("log"), removeAll("copy-*"))
}

func (o *order) checkAppended(log string) error {
	got, err := os.ReadFile(log)
	if err != nil && !o.isNew() {
		return err
	}
	if err := requirePrefix(got, content(0, o.Ledger[written(log)]), o.Ledger[synced(log)]); err != nil {
		return fmt.Errorf("%s: %w", log, err)
	}
	if o.isNew() || len(got) > rotateAt {
		got = nil
		if err := errors.Join(removeAll(log), os.WriteFile(log, nil, 0o644)); err != nil {
			return err
		}
	}
	o.note(written(log), len(got))
	o.note(synced(log), len(got))
	return nil
}

// journals are logs whose every record is synced.
var journals = []string{"a", "b", "c", "d", "e", "f"}

func appendToJournal(o *order, n int) error {
	log := journals[n%len(journals)]
	if err := o.appendTo(log); err != nil {
		return err
	}
	return o.syncLog(log)
}

func checkJournals(o *order) (err error) {
	for _, log := range journals {
		err = errors.Join(err, o.checkAppended(log))
	}
	return err
}
