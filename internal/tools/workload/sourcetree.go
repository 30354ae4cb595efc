package workload

import (
	"archive/tar"
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// meanSourceFile bounds the average size of the files of sourceArchive.
const meanSourceFile = 16 << 10

// sourceArchive returns a tar archive that resembles source code: text files with a median of
// 4 KiB, twelve to a directory. It is generated so that it is the same on every machine.
func sourceArchive(files int) ([]byte, error) {
	random := rand.New(rand.NewPCG(1, 2))
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for i := range files {
		size := min(int(4096*math.Exp(1.3*random.NormFloat64())), 512<<10)
		var text []byte
		for len(text) < size {
			text = fmt.Appendf(text, "\tvalue%d := compute(input[%d], options)\n", random.IntN(100), random.IntN(10000))
		}
		header := &tar.Header{
			Name: fmt.Sprintf("module%d/package%d/file%d.go", i/96, i/12, i),
			Mode: 0o644, Size: int64(len(text)), ModTime: time.Unix(1e9, 0),
		}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(text); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}
