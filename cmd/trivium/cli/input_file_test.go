package cli

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

func TestOversizedFilesAreRefused(t *testing.T) {
	sparse := func(size int64) string {
		path := filepath.Join(t.TempDir(), "large")
		if err := os.WriteFile(path, []byte("queues:\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}
		return path
	}

	for _, verb := range []string{"import", "diff", "apply"} {
		for size, want := range map[int64]string{64<<20 + 1: "limit of 64 MiB", 16<<20 + 1: "limit of 16 MiB"} {
			requests, _, err := run(t, http.StatusOK, "{}", "", "definitions", verb, sparse(size))

			if err == nil || !strings.Contains(err.Error(), want) || len(requests) > 0 {
				t.Errorf("%s of %d bytes: got %v after %d requests, want %q and none", verb, size, err, len(requests), want)
			}
		}
	}

	pub := root()
	pub.SetArgs([]string{"pub", "jobs", "--file", sparse(256<<20 + 1)})
	if err := pub.ExecuteContext(context.Background()); err == nil || !strings.Contains(err.Error(), "larger than the limit") {
		t.Errorf("pub --file: got %v, want the limit", err)
	}
}

func TestInputWithoutASizeIsReadUpToTheLimit(t *testing.T) {
	for text, wantErr := range map[string]bool{"1234": false, "12345": true} {
		got, err := command.ReadUpTo(iotest.OneByteReader(strings.NewReader(text)), "the pipe", 4)

		if (err != nil) != wantErr || (err == nil && string(got) != text) {
			t.Errorf("%q with a limit of 4: got %q and %v, want an error: %v", text, got, err, wantErr)
		}
	}
}
