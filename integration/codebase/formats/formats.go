// Package formats holds what each cluster version has written: data directories, backups, encoded
// samples and protobuf schemas, in testdata/vN. Its tests, and those of packages with unexported
// encoders, fail if this program cannot read them or writes something else at that version.
//
// `make formats` writes the files of the latest version until that is frozen.
package formats

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/keyfile"
)

// Advice ends the message of a test that finds a changed format.
const Advice = `see docs/internals/changing-a-format.md, or run "make formats" if the version is not frozen`

// frozen has the digest of the files of each version whose formats are final. TestFrozenFixtures computes it.
var frozen = map[version.Number]string{
	version.V1: "c465ee3e0ded970d482671d6448958bcc06fbc63e47e7e773c5d48c69f1ddd8f",
	version.V2: "07332dd89e296a5eb929a1949b7e56f47ee51f387fe13daf5665d9cdfec98817",
	version.V3: "ac90d675312d2586f25193240166e8be164b9dfec3e08941a4a3ade74dd24b27",
}

// Writing reports whether the tests are to write the files of version.Latest.
func Writing() bool { return os.Getenv("WRITE_FORMATS") != "" }

// Versions returns the cluster versions that this program supports.
func Versions() (list []version.Number) {
	for v := version.Oldest; v <= version.Latest; v++ {
		list = append(list, v)
	}
	return list
}

// Path returns the path of a file of version v.
func Path(t testing.TB, v version.Number, name string) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(dir, "integration", "codebase", "formats", "testdata", fmt.Sprint("v", v), name)
		}
	}
	t.Fatalf("no go.mod above the test's folder: %v", err)
	return ""
}

// Read returns a file of version v.
func Read(t testing.TB, v version.Number, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(Path(t, v, name))
	if err != nil {
		t.Fatalf("%v; %s", err, Advice)
	}
	return data
}

// Write replaces a file of version.Latest. It fails the test if that version is frozen.
func Write(t testing.TB, name string, data []byte) {
	t.Helper()
	if _, isFrozen := frozen[version.Latest]; isFrozen {
		t.Fatalf("cluster version %d is frozen, so its formats are final; add a version", version.Latest)
	}

	file := Path(t, version.Latest, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, data, 0o644)); err != nil {
		t.Fatal(err)
	}
}

// Golden checks that encode returns the samples in the file name.txt of each version. Sample names
// have no line breaks. The test's name must begin with TestFormat, so that `make formats` runs it.
func Golden(t *testing.T, name string, encode func(version.Number) map[string][]byte) {
	t.Helper()
	for _, v := range Versions() {
		samples := encode(v)
		var lines []string
		for _, key := range slices.Sorted(maps.Keys(samples)) {
			lines = append(lines, fmt.Sprintf("%s: %x\n", key, samples[key]))
		}
		if v == version.Latest && Writing() {
			Write(t, name+".txt", []byte(strings.Join(lines, "")))
		}
		Compare(t, v, name, lines, slices.Collect(strings.Lines(string(Read(t, v, name+".txt")))))
	}
}

// Compare fails the test unless got and want have the same elements.
func Compare(t *testing.T, v version.Number, what string, got, want []string) {
	t.Helper()
	var diff []string
	for _, line := range want {
		if !slices.Contains(got, line) {
			diff = append(diff, "- "+strings.TrimSpace(line))
		}
	}
	for _, line := range got {
		if !slices.Contains(want, line) {
			diff = append(diff, "+ "+strings.TrimSpace(line))
		}
	}
	if len(diff) > 0 {
		t.Errorf("%s has changed at cluster version %d; %s\n%s", what, v, Advice, strings.Join(diff, "\n"))
	}
}

// Files returns the files of a stored archive whose slash-separated names match a path.Match
// pattern, or all if that is empty.
func Files(t testing.TB, v version.Number, archive, pattern string) map[string][]byte {
	t.Helper()
	stream, err := zstd.NewReader(bytes.NewReader(Read(t, v, archive+".tar.zst")))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	files := map[string][]byte{}
	for r := tar.NewReader(stream); ; {
		h, err := r.Next()
		if err == io.EOF {
			return files
		} else if err != nil {
			t.Fatal(err)
		}
		if match, _ := path.Match(pattern, h.Name); match || pattern == "" {
			files[h.Name] = make([]byte, h.Size)
			if _, err := io.ReadFull(r, files[h.Name]); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Unpack writes the Files of an archive to a temporary directory and returns its path.
func Unpack(t testing.TB, v version.Number, archive string) string {
	t.Helper()
	dir := t.TempDir()
	for name, data := range Files(t, v, archive, "") {
		file := filepath.Join(dir, filepath.FromSlash(name))
		// Most of a log file is preallocated zeros, which need no disk space here.
		err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700),
			os.WriteFile(file, bytes.TrimRight(data, "\x00"), 0o600), os.Truncate(file, int64(len(data))))
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// RoundTripKV calls reencode for each KV value in the stored backups whose key has the prefix. It
// must decode the value and return its encoding at version v, which is to be the same.
func RoundTripKV(t *testing.T, prefix string, reencode func(v version.Number, key, value []byte) ([]byte, error)) {
	t.Helper()
	for _, v := range Versions() {
		found := 0
		for name, data := range Files(t, v, "backup", "group-*/keys/*") {
			for _, e := range keyEntries(t, path.Base(name), data) {
				if e.Deleted || !bytes.HasPrefix(e.Key, []byte(prefix)) {
					continue
				}
				found++
				if got, err := reencode(v, e.Key, e.Value); err != nil || !bytes.Equal(got, e.Value) {
					t.Errorf("value of %q at cluster version %d: got %x, %v, want %x; %s", e.Key, v, got, err, e.Value, Advice)
				}
			}
		}
		if found == 0 {
			t.Errorf("the backup of cluster version %d has no key with the prefix %q", v, prefix)
		}
	}
}

func keyEntries(t *testing.T, name string, data []byte) (entries []keyfile.Entry) {
	t.Helper()
	meta := keyfile.Meta{
		Kind: keyfile.Delta,
		Size: int64(len(data)),
		Sum:  crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)),
	}
	index, kind, _ := strings.Cut(name, ".")
	if kind == "base" {
		meta.Kind = keyfile.Base
	}
	meta.Index, _ = strconv.ParseUint(index, 16, 64) // the reader checks it
	for r := keyfile.NewReader(bytes.NewReader(data), meta); ; {
		e, ok, err := r.Next()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !ok {
			return entries
		}
		e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
		entries = append(entries, e)
	}
}
