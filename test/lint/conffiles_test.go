package lint

import (
	"crypto/sha256"
	"fmt"
	"os"
	"testing"
)

// Every server has edited its settings files. If the packaged ones change too, even in a comment,
// dpkg stops each upgrade with a question, or fails without a terminal.
func TestPackagedSettingsFilesDoNotChange(t *testing.T) {
	for name, released := range map[string]string{
		"chunkd.conf": "a8750db6c8ca2cfaecaf1b3fc3b37a726ee91b512cc311ddc2c50bb5bcbce034",
		"master.conf": "1c768bc78d946084870093ed0545f9fad0727fedbdfc11ee6a1fa29a6bcca0ed",
	} {
		text, err := os.ReadFile("../../packaging/etc/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if fmt.Sprintf("%x", sha256.Sum256(text)) != released {
			t.Errorf("packaging/etc/%s differs from that of 0.4.0; describe settings in docs/SETTINGS.md instead", name)
		}
	}
}
