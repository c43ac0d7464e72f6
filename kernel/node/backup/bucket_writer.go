package backup

import (
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

var errNoBucket = kernel.NewError(kernel.CodePrecondition, "this node has no object store; set object_store.bucket")

// bucketWriter is the destination for the cluster's bucket.
type bucketWriter struct {
	job    *job
	bucket bucket
	stored map[objectstore.Checksum]int64 // sizes of the files that need not be stored again
}

// newBucketWriter gives the job an ID and the segments that the previous backup has stored.
func newBucketWriter(j *job) (*bucketWriter, error) {
	if j.node.Objects == nil {
		return nil, errNoBucket
	}

	w := &bucketWriter{job: j, bucket: bucket{j.node.Objects, j.manifest.Cluster}, stored: map[objectstore.Checksum]int64{}}
	earlier, err := locate(j.ctx, w.bucket.store, w.bucket.cluster)
	if err != nil {
		return nil, err
	}

	previous := ""
	if len(earlier) > 0 {
		previous = earlier[len(earlier)-1].id
	}
	j.manifest.ID = nextID(previous, j.manifest.Begun)
	if j.request.Full {
		return w, nil
	}
	if w.stored, err = w.bucket.files(j.ctx); err != nil || previous == "" {
		return w, err
	}

	m, err := w.bucket.manifest(j.ctx, previous)
	if errors.Is(err, ErrBackup) {
		j.node.Log.Warn().Err(err).Msg("the previous backup is invalid; reading all segments again")
		return w, nil
	} else if err != nil {
		return nil, err
	}

	j.unchanged = map[string]backupFile{}
	for _, f := range m.Files {
		if f.Segment != 0 && has(w.stored, f) {
			j.unchanged[f.Name] = f
		}
	}
	return w, nil
}

// nextID returns an ID that sorts after previous, even if the clock was set back.
func nextID(previous string, now time.Time) string {
	id := now.Format(idLayout)
	if at, err := time.Parse(idLayout, previous); err == nil && id <= previous {
		return at.Add(time.Second).Format(idLayout)
	}
	return id
}

func has(sizes map[objectstore.Checksum]int64, f backupFile) bool {
	size, ok := sizes[f.Sum]
	return ok && size == f.Size
}

func (w *bucketWriter) String() string { return w.bucket.manifestKey(w.job.manifest.ID) }

// put uploads a file unless the bucket has its content. It reads the file twice, because the checksum is the object's
// key and must be known first.
func (w *bucketWriter) put(in input) (sum objectstore.Checksum, err error) {
	j := w.job
	if in.path != "" {
		in.Sum, err = j.read(io.Discard, in)
	} else {
		in.path = path.Join(j.scratch, "upload")
		in.Sum, err = j.readToFile(in.path, in)
		defer func() { _ = j.fs.Remove(in.path) }() // the job removes the whole directory too
	}

	if err != nil || has(w.stored, in.backupFile) {
		return in.Sum, err
	}
	if err := w.upload(in); err != nil {
		return sum, err
	}

	w.stored[in.Sum] = in.Size
	j.report.Stored += in.Size
	return in.Sum, nil
}

func (w *bucketWriter) upload(in input) error {
	f, err := openLocalFile(w.job.fs, in.path)
	if err != nil {
		return err
	}
	return errors.Join(w.bucket.store.Put(w.job.ctx, w.bucket.fileKey(in.Sum), f, in.Size, in.Sum), f.Close())
}

// commit stores the manifest, after checking that all files are still in the bucket. A node that has lost the lock may
// have had a deletion under way, and a lifecycle rule may delete at any time.
func (w *bucketWriter) commit(manifest []byte) error {
	j := w.job
	sizes, err := w.bucket.files(j.ctx)
	if err != nil {
		return err
	}

	for _, f := range j.manifest.Files {
		if !has(sizes, f) {
			return fmt.Errorf("%s was deleted from the bucket during the backup", w.bucket.fileKey(f.Sum))
		}
	}

	if check := j.request.checkLock; check != nil {
		if err := check(j.ctx); err != nil {
			return err
		}
	}
	return objectstore.PutBytes(j.ctx, w.bucket.store, w.bucket.manifestKey(j.manifest.ID), manifest)
}

// abort leaves the stored files to the next backup, which uses or prunes them.
func (w *bucketWriter) abort(error) error { return nil }
