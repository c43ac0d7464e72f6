package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/objectstore"
)

const (
	// idLayout formats the time of a backup as its ID. IDs sort by age.
	idLayout = "20060102T150405Z"
	// Latest is accepted in place of the ID of a cluster's newest backup.
	Latest = "latest"
)

// ErrNoBackup means that a bucket has no backup with the given name.
var ErrNoBackup = errors.New("no such backup")

// manifestKeys matches the key of a manifest, and captures its cluster and ID.
var manifestKeys = regexp.MustCompile(`^([^/]+)/backups/manifests/(\d{8}T\d{6}Z)\.json$`)

// bucket holds the backups of one cluster. They share the files with equal content.
type bucket struct {
	store   objectstore.Store
	cluster string
}

func (b bucket) manifestKey(id string) string {
	return b.cluster + "/backups/manifests/" + id + ".json"
}

func (b bucket) fileKey(sum objectstore.Checksum) string {
	return objectstore.BackupFileKey(b.cluster, sum)
}

// location names a backup in an object store.
type location struct{ cluster, id string }

// locate returns the complete backups of a cluster, oldest first. If cluster is empty, it
// searches the whole store and sorts by cluster first.
func locate(ctx context.Context, store objectstore.Store, cluster string) (found []location, err error) {
	prefix := ""
	if cluster != "" {
		prefix = cluster + "/backups/manifests/"
	}
	err = store.List(ctx, prefix, func(o objectstore.Info) error {
		if m := manifestKeys.FindStringSubmatch(o.Key); m != nil {
			found = append(found, location{m[1], m[2]})
		}
		return nil
	})
	return found, err
}

// manifest reads the manifest of a backup, which may have any data format.
func (b bucket) manifest(ctx context.Context, id string) (*backupManifest, error) {
	r, err := b.store.Get(ctx, b.manifestKey(id), 0, -1)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	m, err := decodeManifest(r)
	if err != nil {
		return nil, fmt.Errorf("%s/%s: %w", b.cluster, id, err)
	}
	return m, nil
}

// files returns the sizes of the stored files.
func (b bucket) files(ctx context.Context) (map[objectstore.Checksum]int64, error) {
	sizes := map[objectstore.Checksum]int64{}
	var sum objectstore.Checksum
	prefix := strings.TrimSuffix(b.fileKey(sum), sum.String())
	err := b.store.List(ctx, prefix, func(o objectstore.Info) error {
		if sum.UnmarshalText([]byte(strings.TrimPrefix(o.Key, prefix))) == nil {
			sizes[sum] = o.Size
		}
		return nil
	})
	return sizes, err
}

// prune deletes all but the newest keep backups, and then the files that the remaining ones do
// not list. No backup may run meanwhile; checkLock is called before each deletion to ensure that.
// If the manifest of a kept backup is unreadable, it deletes no file.
// It never deletes the newest complete backup.
func (b bucket) prune(ctx context.Context, keep int, checkLock func(context.Context) error) error {
	remove := func(key string) error {
		if err := checkLock(ctx); err != nil {
			return err
		}
		return b.store.Delete(ctx, key)
	}

	unused, err := b.files(ctx)
	if err != nil {
		return err
	}

	backups, err := locate(ctx, b.store, b.cluster)
	if err != nil {
		return err
	}

	complete := false // among the kept backups
	var invalid error
	for i, at := range slices.Backward(backups) {
		recent := len(backups)-i <= keep
		if recent || !complete {
			m, err := b.manifest(ctx, at.id)
			switch {
			case errors.Is(err, ErrBackup) && recent:
				invalid = err
				continue
			case errors.Is(err, ErrBackup):
			case err != nil:
				return err
			case recent || len(m.Corrupt) == 0:
				complete = complete || len(m.Corrupt) == 0
				for _, f := range m.Files {
					delete(unused, f.Sum)
				}
				continue
			}
		}

		if err := remove(b.manifestKey(at.id)); err != nil {
			return err
		}
	}

	if invalid != nil {
		return invalid
	}

	for sum := range unused {
		if err := remove(b.fileKey(sum)); err != nil {
			return err
		}
	}
	return nil
}

// Listed is an entry of List.
type Listed struct {
	Summary       // only ID and Cluster if Err is set
	Err     error // why the manifest is invalid
}

// List returns the complete backups of a cluster, oldest first. If cluster is empty, it returns
// those of all clusters, which requires listing every object in the store.
func List(ctx context.Context, store objectstore.Store, cluster string) ([]Listed, error) {
	found, err := locate(ctx, store, cluster)
	if err != nil {
		return nil, err
	}

	var list []Listed
	for _, at := range found {
		switch m, err := (bucket{store, at.cluster}).manifest(ctx, at.id); {
		case err == nil:
			list = append(list, Listed{Summary: m.summary()})
		case errors.Is(err, ErrBackup):
			list = append(list, Listed{Summary{ID: at.id, Cluster: at.cluster}, err})
		case !errors.Is(err, objectstore.ErrNotFound): // unless it was pruned meanwhile
			return nil, err
		}
	}
	return list, nil
}

// FromBucket returns a backup in an object store. name is CLUSTER/ID, where ID may be Latest.
// The cluster may be omitted if the name fits the backups of only one.
func FromBucket(store objectstore.Store, name string) Origin {
	return func(ctx context.Context) (*contents, error) {
		at, err := resolve(ctx, store, name)
		if err != nil {
			return nil, err
		}

		b := bucket{store, at.cluster}
		c := &contents{name: at.cluster + "/" + at.id}
		if c.manifest, err = b.manifest(ctx, at.id); err != nil {
			return nil, err
		}
		if err := c.manifest.check(); err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}

		c.key = func(f backupFile) string { return b.fileKey(f.Sum) }
		c.open = func(f backupFile) (io.ReadCloser, error) {
			r, err := store.Get(ctx, c.key(f), 0, -1)
			if errors.Is(err, objectstore.ErrNotFound) {
				return nil, fs.ErrNotExist
			}
			return r, err
		}
		return c, nil
	}
}

// resolve finds the backup with a name; see FromBucket.
func resolve(ctx context.Context, store objectstore.Store, name string) (location, error) {
	cluster, id, qualified := strings.Cut(name, "/")
	if !qualified {
		cluster = ""
		id = name
	}

	found, err := locate(ctx, store, cluster)
	if err != nil {
		return location{}, err
	}

	found = slices.DeleteFunc(found, func(at location) bool { return id != Latest && at.id != id })
	if len(found) == 0 {
		return location{}, fmt.Errorf("%s: %w", name, ErrNoBackup)
	}

	last := found[len(found)-1]
	if first := found[0]; first.cluster != last.cluster {
		return location{}, fmt.Errorf("the bucket has backups of several clusters; name one, such as %s/%s or %s/%s",
			first.cluster, id, last.cluster, id)
	}
	return last, nil
}
