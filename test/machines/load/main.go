package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

const (
	pause      = time.Second
	recordSize = 100
)

var fileSizes = []int{recordSize, 5_000, 40_000, 200_000}

func main() {
	log.SetFlags(log.Ltime)
	log.SetPrefix("load failed: ")
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "write":
		return write(args[1])
	case len(args) == 3 && args[0] == "check":
		rounds, err := strconv.Atoi(args[2])
		if err != nil {
			return err
		}
		return check(args[1], rounds)
	}
	return errors.New("usage: load write DIR | check DIR COUNT")
}

// file returns the file of a round. Its first bytes are also the round's log record.
func file(dir string, round int) (path string, data []byte) {
	path = filepath.Join(dir, strconv.Itoa(round))
	data = make([]byte, fileSizes[round%len(fileSizes)])
	rand.NewChaCha8(sha256.Sum256([]byte(path))).Read(data)
	return path, data
}

func write(dir string) error {
	stop := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(stop)
	}()
	records, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	for round := 0; ; round++ {
		path, data := file(dir, round)
		f, err := os.Create(path)
		if err != nil {
			return err
		}
		err = errors.Join(writeSynced(f, data), f.Close(), writeSynced(records, data[:recordSize]))
		if err != nil {
			return err
		}
		fmt.Println(round + 1)
		select {
		case <-stop:
			return records.Close()
		case <-time.After(pause):
		}
	}
}

func writeSynced(f *os.File, data []byte) error {
	if _, err := f.Write(data); err != nil {
		return err
	}
	return f.Sync()
}

func check(dir string, rounds int) error {
	records, err := os.ReadFile(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	for round := range rounds {
		path, want := file(dir, round)
		got, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s differs: read %d bytes, wrote %d", path, len(got), len(want))
		}
		if !bytes.HasPrefix(records, want[:recordSize]) {
			return fmt.Errorf("%s/log lacks record %d", dir, round)
		}
		records = records[recordSize:]
	}
	return nil
}
