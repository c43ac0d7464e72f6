package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startJob returns a job of cluster c whose destination is open.
func startJob(t *testing.T, store objectstore.Store, request Request) *job {
	t.Helper()
	fsys := vfstest.NewMem()

	must(t, fsys.MkdirAll("data"))
	source := &Source{FS: fsys, DataDir: "data", Objects: store, DeleteDelay: time.Hour, Now: time.Now}
	j := &job{
		ctx:      t.Context(),
		node:     source,
		fs:       fsys,
		request:  request,
		manifest: *sampleManifest(),
		meter:    meter{ctx: t.Context()},
	}

	j.manifest.Files = nil
	j.manifest.Begun = time.Now().UTC()
	must(t, j.prepare())
	must(t, fsys.MkdirAll("data/"+datadir.BackupDir))
	return j
}

// segmentFile describes a segment whose name is its content.
func segmentFile(content string) backupFile {
	return backupFile{
		Name:    "group-1/segments/" + content,
		Size:    int64(len(content)),
		Segment: 1,
		Sum:     sha256.Sum256([]byte(content)),
	}
}

func addSegments(t *testing.T, j *job, contents ...string) {
	t.Helper()
	for _, content := range contents {
		if f := segmentFile(content); !j.reuse(f) {
			must(t, j.add(input{
				backupFile: f,
				open: func() (io.ReadCloser, error) {
					return io.NopCloser(strings.NewReader(content)), nil
				},
			}))
		}
	}
}

func commit(j *job) error {
	encoded, err := j.manifest.encode()
	if err != nil {
		return err
	}
	return j.to.commit(encoded)
}

// backUp writes a backup of segments to the bucket.
func backUp(t *testing.T, store objectstore.Store, contents ...string) *job {
	t.Helper()
	j := startJob(t, store, Request{Bucket: true})
	addSegments(t, j, contents...)
	must(t, commit(j))
	return j
}

func keyOf(content string) string { return objectstore.BackupFileKey("c", segmentFile(content).Sum) }

func wantFiles(t *testing.T, store *objectstoretest.Memory, contents ...string) {
	t.Helper()
	var want []string
	for _, content := range contents {
		want = append(want, keyOf(content))
	}
	slices.Sort(want)

	if got := store.Keys("c/backups/files/"); !slices.Equal(got, want) {
		t.Errorf("files in the bucket: got %q, want those of %q", got, contents)
	}
}

func wantDamaged(t *testing.T, store objectstore.Store, want int) {
	t.Helper()
	if _, damaged, err := Verify(t.Context(), FromBucket(store, Latest), nil); err != nil || len(damaged) != want {
		t.Errorf("Verify = %q, %v; want %d damaged files", damaged, err, want)
	}
}

func locked(context.Context) error { return nil }

func TestBackupStoresOnlyWhatTheBucketLacks(t *testing.T) {
	store := objectstoretest.NewMemory()
	backUp(t, store, "a", "bb")
	must(t, store.Delete(t.Context(), keyOf("a")))
	if j := backUp(t, store, "a", "bb", "cccc"); j.report.Stored != 5 {
		t.Errorf("stored %d bytes, want the 5 of the deleted and the new segment", j.report.Stored)
	}
	wantDamaged(t, store, 0)

	reused := segmentFile("bb")
	reused.Segment++
	if startJob(t, store, Request{Bucket: true}).reuse(reused) {
		t.Error("a segment with a known name and size but another checksum was not read")
	}
}

func TestFullBackupReplacesDamagedFiles(t *testing.T) {
	store := objectstoretest.NewMemory()
	backUp(t, store, "a", "b")
	store.Corrupt(keyOf("a"), 0)
	must(t, store.Delete(t.Context(), keyOf("b")))
	wantDamaged(t, store, 2)
	addSegments(t, startJob(t, store, Request{Bucket: true, Full: true}), "a", "b")
	wantDamaged(t, store, 0)
}

func TestPruneKeepsWhatKeptBackupsNeed(t *testing.T) {
	store := objectstoretest.NewMemory()
	b := bucket{store, "c"}
	other := objectstore.BackupFileKey("other", objectstore.Checksum{})
	must(t, objectstore.PutBytes(t.Context(), store, other, nil))
	backUp(t, store, "old", "shared")
	second := backUp(t, store, "shared", "second")
	addSegments(t, startJob(t, store, Request{Bucket: true}), "interrupted")
	backUp(t, store, "third")

	if err := b.prune(t.Context(), 1, func(context.Context) error { return errAbandoned }); !errors.Is(err, errAbandoned) {
		t.Errorf("prune without the lock = %v, want it refused", err)
	}
	wantFiles(t, store, "old", "shared", "second", "interrupted", "third")
	must(t, b.prune(t.Context(), 2, locked))
	wantFiles(t, store, "shared", "second", "third")

	store.Corrupt(b.manifestKey(second.manifest.ID), 3)
	if err := b.prune(t.Context(), 2, locked); !errors.Is(err, ErrBackup) {
		t.Errorf("prune with a corrupt manifest = %v, want ErrBackup", err)
	}
	wantFiles(t, store, "shared", "second", "third")
	if list, err := List(t.Context(), store, ""); err != nil || len(list) != 2 || list[0].Err == nil || list[1].Files != 1 {
		t.Errorf("List = %+v, %v; want an invalid and a valid backup", list, err)
	}
	if len(store.Keys(other)) != 1 {
		t.Error("a file of another cluster was deleted")
	}
}

func TestIncompleteBackupsDoNotReplaceTheLastCompleteOne(t *testing.T) {
	store := objectstoretest.NewMemory()
	backUp(t, store, "old")
	backUp(t, store, "complete")
	for _, content := range []string{"first", "second"} {
		j := startJob(t, store, Request{Bucket: true})
		addSegments(t, j, content)
		j.markCorrupt(new(segmentFile("lost")))
		must(t, commit(j))
	}

	must(t, bucket{store, "c"}.prune(t.Context(), 1, locked))
	wantFiles(t, store, "complete", "second")
}

func TestScheduleRepeatsAnIncompleteBackupOnlyAfterItsInterval(t *testing.T) {
	begun := time.UnixMilli(1 << 40)
	s := NewService(Config{Schedule: Schedule{Interval: time.Hour}, Now: func() time.Time { return begun }})
	state := &backuppb.State{Running: &backuppb.Run{Begun: begun.UnixMilli()}}
	stored := &Report{Summary: Summary{ID: "id", Corrupt: []string{"lost"}}}
	s.lock.end(state, stored, stored.Incomplete())
	if next := s.next(state); state.Success != nil || state.Failures != 1 || !next.Equal(begun.Add(time.Hour)) {
		t.Errorf("the state is %v and the next backup is at %v, want one failure and an hour after %v", state, next, begun)
	}
}

func TestBackupIsNotCompletedWithoutItsFilesOrTheLock(t *testing.T) {
	store := objectstoretest.NewMemory()
	j := startJob(t, store, Request{Bucket: true})
	addSegments(t, j, "a")
	must(t, store.Delete(t.Context(), keyOf("a")))
	unlocked := startJob(t, store, Request{Bucket: true, checkLock: func(context.Context) error { return errAbandoned }})
	if commit(j) == nil || commit(unlocked) == nil || len(store.Keys("c/backups/manifests/")) > 0 {
		t.Errorf("got the objects %q, want two errors and no manifest", store.Keys(""))
	}
}

func TestIDsRiseWhenTheClockDoesNot(t *testing.T) {
	if got, want := nextID("20300101T000059Z", time.Unix(0, 0).UTC()), "20300101T000100Z"; got != want {
		t.Errorf("nextID = %s, want %s", got, want)
	}
}

func TestLatestIsRefusedIfItFitsSeveralClusters(t *testing.T) {
	store := objectstoretest.NewMemory()
	for _, key := range []string{
		"a/backups/manifests/20300101T000000Z.json",
		"a/backups/manifests/20300102T000000Z.json",
		"b/backups/manifests/20300103T000000Z.json",
	} {
		must(t, objectstore.PutBytes(t.Context(), store, key, nil))
	}
	for name, want := range map[string]location{
		"latest":   {},
		"c/latest": {},
		"a/latest": {"a", "20300102T000000Z"},
		"20300101T000000Z": {"a",
			"20300101T000000Z"},
		"b/20300101T000000Z": {},
	} {
		if got, err := resolve(t.Context(), store, name); got != want || (err == nil) != (want != location{}) {
			t.Errorf("resolve(%s) = %v, %v; want %v", name, got, err, want)
		}
	}
}

func TestRemoteSegmentsAreCopiedAndChecked(t *testing.T) {
	store := objectstoretest.NewMemory()
	for _, name := range []string{"intact", "damaged", "local"} {
		must(t, objectstore.PutBytes(t.Context(), store, "c/segments/1/"+name, []byte(name)))
	}
	store.Corrupt("c/segments/1/damaged", 0)
	store.Corrupt("c/segments/1/local", 0)
	for _, request := range []Request{{Bucket: true}, {Archive: io.Discard}, {Dir: "/backup"}} {
		j := startJob(t, store, request)
		for _, name := range []string{"intact", "damaged", "lost"} {
			must(t, j.addRemoteSegment(segmentFile(name), "c/segments/1/"+name, nil))
		}
		openLocal := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("local")), nil }
		must(t, j.addRemoteSegment(segmentFile("local"), "c/segments/1/local", openLocal))
		must(t, commit(j))

		if want := []string{
			"group-1/segments/damaged",
			"group-1/segments/lost",
		}; !slices.Equal(j.manifest.Corrupt, want) || len(j.manifest.Files) != 3 {
			t.Errorf("backup to %v: got the corrupt segments %q and %d files, want %q and 3",
				j.to, j.manifest.Corrupt, len(j.manifest.Files), want)
		}
	}

	late := startJob(t, store, Request{Bucket: true})
	late.manifest.Begun = late.manifest.Begun.Add(-time.Hour)
	if err := late.addRemoteSegment(segmentFile("expired"),
		"c/segments/1/expired", nil); !errors.Is(err, objectstore.ErrNotFound) {
		t.Errorf("absent object after the delete delay: got %v, want the backup to fail", err)
	}

	for _, key := range store.Keys("c/segments/") {
		must(t, store.Delete(t.Context(), key))
	}
	wantDamaged(t, store, 0)
}

func TestTruncatedOrChangedArchiveIsRefused(t *testing.T) {
	var archive bytes.Buffer
	j := startJob(t, nil, Request{Archive: &archive})

	addSegments(t, j, "first", "second")
	must(t, commit(j))
	whole := archive.Bytes()
	if s, err := VerifyArchive(bytes.NewReader(whole)); err != nil || s.Files != 2 {
		t.Fatalf("VerifyArchive = %+v, %v; want two files", s, err)
	}

	for size := range bytes.LastIndexByte(whole, '\n') {
		if _, err := VerifyArchive(bytes.NewReader(whole[:size])); !errors.Is(err, ErrBackup) {
			t.Fatalf("archive cut at %d: got %v, want ErrBackup", size, err)
		}
	}

	whole[512] ^= 1 // the first file's content
	if _, err := VerifyArchive(bytes.NewReader(whole)); !errors.Is(err, ErrBackup) {
		t.Errorf("changed archive: got %v, want ErrBackup", err)
	}
}

func TestArchiveOfAFailedBackupHasTheReason(t *testing.T) {
	var archive bytes.Buffer
	j := startJob(t, nil, Request{Archive: &archive})
	addSegments(t, j, "first")
	must(t, j.to.abort(errors.New("the reason")))
	if _, err := VerifyArchive(&archive); !errors.Is(err, ErrBackup) || !strings.Contains(err.Error(), "the reason") {
		t.Errorf("got %v, want ErrBackup with the node's reason", err)
	}
}
