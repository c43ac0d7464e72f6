package bench

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var (
	syncDelay = flag.Duration("sync-delay", 0,
		"time that BenchmarkPeerClusters, BenchmarkPatterns and BenchmarkSyncs add to each sync of both brokers; needs Linux 5.7")
	journal = flag.Bool("journal", false,
		"run BenchmarkPeerClusters on an ext4 file system with a journal, on a loop device; needs root")
)

// prepareDisk applies -journal and -sync-delay. It must precede the first call of b.TempDir and the start of
// the brokers.
func prepareDisk(b *testing.B) {
	if *journal {
		useJournal(b)
	}
	if *syncDelay > 0 {
		harness.Must(b, delaySyncs(*syncDelay))
	}
}

// useJournal moves the benchmark's temporary directories to a new file system.
func useJournal(b *testing.B) {
	run := func(argv ...string) {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			b.Fatalf("%v: %v\n%s", argv, err, out)
		}
	}

	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "journal")
	harness.Must(b, err)
	b.Cleanup(func() { harness.Must(b, os.RemoveAll(dir)) })
	image, mounted := filepath.Join(dir, "image"), filepath.Join(dir, "fs")
	harness.Must(b, os.Mkdir(mounted, 0o700))

	run("fallocate", "--length", "8G", image)
	run("mkfs.ext4", "-q", "-O", "has_journal", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", "-N", "65536", image)
	run("mount", "-o", "loop", image, mounted)
	b.Cleanup(func() { run("umount", "--lazy", mounted) })
	b.Setenv("TMPDIR", mounted)
	b.Setenv("GOTMPDIR", mounted)
}
