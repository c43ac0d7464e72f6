package backup

import (
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/tier"
)

// objectName returns the key of a remote segment relative to its cluster's folder.
func objectName(key string) string {
	_, name, _ := strings.Cut(key, "/")
	return name
}

// addRemoteSegment adds a segment that tiered storage has uploaded under key. f.Sum is its logged
// checksum. The backup gets a copy of its own, so it does not depend on the cluster's retention.
// openLocal, unless nil, returns an intact local copy or an error.
func (j *job) addRemoteSegment(f backupFile, key string, openLocal func() (io.ReadCloser, error)) error {
	f.Object = objectName(key)
	if j.reuse(f) {
		return nil
	}

	key = j.locate(key)
	if w, ok := j.to.(*bucketWriter); ok {
		if copied, err := w.copyObject(f, key); copied || err != nil {
			return err
		}
	}

	content, size, err := j.openRemoteSegment(f, key, openLocal)
	// Tiered storage keeps an unused object for DeleteDelay. If the object is missing well before that, it is lost.
	// Otherwise the backup was too slow and fails; the next backup to the bucket gets further, because it reuses the
	// stored files.
	if errors.Is(err, objectstore.ErrNotFound) && j.node.Now().Sub(j.manifest.Begun) < j.node.DeleteDelay/2 {
		j.manifest.Corrupt = append(j.manifest.Corrupt, f.Name)
		return nil
	} else if err != nil {
		return fmt.Errorf("copy %s: %w", f.Name, err)
	}
	defer content.Close()

	logged := f.Sum
	f.Size = size
	if f.Sum, err = j.to.put(input{
		backupFile: f,
		open: func() (io.ReadCloser, error) {
			return io.NopCloser(content), nil
		},
	}); err != nil {
		return fmt.Errorf("copy %s: %w", f.Name, err)
	}

	if f.Sum != logged {
		j.markCorrupt(&f)
	}
	j.manifest.Files = append(j.manifest.Files, f)
	return nil
}

// locate returns the key under which a segment's object can be read. After a promotion, that may still be in the folder
// of a former cluster ID.
func (j *job) locate(key string) string {
	if j.node.Objects == nil || len(j.node.Former) == 0 {
		return key
	}
	info, err := tier.Locate(j.ctx, j.node.Objects, key, j.node.Former)
	if err != nil {
		return key // a local copy may do, and otherwise the read reports the error
	}
	return info.Key
}

// openRemoteSegment opens the local copy of a segment, or else its object.
func (j *job) openRemoteSegment(f backupFile, key string, openLocal func() (io.ReadCloser, error)) (io.ReadCloser, int64, error) {
	if openLocal != nil {
		if r, err := openLocal(); err == nil {
			return r, f.Size, nil
		}
	}
	if j.node.Objects == nil {
		return nil, 0, errNoBucket
	}

	info, err := j.node.Objects.Stat(j.ctx, key)
	if err != nil {
		return nil, 0, err
	}
	r, err := j.node.Objects.Get(j.ctx, key, 0, -1)
	return r, info.Size, err
}

// copyObject adds a remote segment to the backup by a copy within the bucket, and reports whether
// it did. It reads the object first, so that a damaged one cannot replace an intact copy.
func (w *bucketWriter) copyObject(f backupFile, key string) (bool, error) {
	j := w.job
	store := w.bucket.store
	if has(w.stored, f) {
		j.meter.advance(f.Size)
	} else {
		r, err := store.Get(j.ctx, key, 0, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			return false, nil
		} else if err != nil {
			return false, err
		}

		sum, _, err := j.meter.copy(io.Discard, r)
		if err = errors.Join(err, r.Close()); err != nil || sum != f.Sum {
			return false, err
		}
		if err := store.Copy(j.ctx, key, w.bucket.fileKey(f.Sum)); err != nil {
			return false, err
		}
		w.stored[f.Sum] = f.Size
		j.report.Stored += f.Size
	}
	j.manifest.Files = append(j.manifest.Files, f)
	return true, nil
}

// remoteSegment restores a segment that was in the object store as an object of the new cluster.
func (r *restoreJob) remoteSegment(f backupFile) error {
	ctx := r.meter.ctx
	key := r.node.Cluster + "/" + f.Object
	r.objects = append(r.objects, key)
	if r.from.key != nil {
		if err := r.from.read(&r.meter, io.Discard, f); err != nil {
			return err
		}
		return r.Objects.Copy(ctx, r.from.key(f), key)
	}
	if err := r.file(f); err != nil {
		return err
	}

	name := path.Join(r.Dir, f.Name)
	local, err := r.FS.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(r.Objects.Put(ctx, key, local, f.Size, f.Sum), local.Close(), r.FS.Remove(name))
}
