package backup

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// damageKey is the key of the catalog value that holds a Damage as JSON.
const damageKey = "backup_damage"

// recordTimeout limits the wait for the catalog, because a verification also works without a quorum.
const recordTimeout = 10 * time.Second

// Damage is what verifications have found in the bucket. A backup stays in it until it is read intact, or is deleted.
type Damage struct {
	Cluster string    `json:"cluster"` // the value is void in a cluster with another ID, as after a restore
	Found   time.Time `json:"found"`   // of the first finding
	// Files has the number of missing or corrupt files, by the ID of their backup.
	Files map[string]int `json:"files"`
	// NeedsFull is set until a full backup has been made. An incremental one would list the damaged files again.
	NeedsFull bool `json:"needs_full"`
}

// Damage returns the findings as this node's catalog has them. It does no I/O.
func (s *Service) Damage() Damage { return s.damageIn(s.cfg.Controller.State()) }

func (s *Service) damageIn(state *catalog.State) Damage {
	var d Damage
	if value, _ := state.Value(damageKey); json.Unmarshal(value, &d) != nil || d.Cluster != s.cfg.Cluster || d.Files == nil {
		return Damage{Cluster: s.cfg.Cluster, Found: s.cfg.Now(), Files: map[string]int{}}
	}
	return d
}

// recordDamage commits the number of damaged files of some backups. 0 ends the finding of a backup. It only logs a failure,
// because its callers have a result of their own.
func (s *Service) recordDamage(ctx context.Context, files map[string]int, edit func(*Damage)) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()

	_, err := s.cfg.Controller.Update(ctx, func(tx *controller.Tx) (err error) {
		tx.Lock(damageKey)
		d := s.damageIn(tx.State)
		maps.Copy(d.Files, files)
		maps.DeleteFunc(d.Files, func(_ string, n int) bool { return n == 0 })
		edit(&d)

		op := catalog.PutValue{Key: damageKey}
		if len(d.Files) > 0 {
			op.Value, err = json.Marshal(d)
		}
		tx.Add(op)
		return err
	})
	if err != nil {
		s.cfg.Logger.Warn().Err(err).Msg("failed to record which backups are damaged; verify them again")
	}
}

// recordVerification records the names of the damaged files of a backup. Backups share files, so the finding extends to all
// that list one of them.
func (s *Service) recordVerification(ctx context.Context, id string, damaged []string) {
	if len(damaged) == 0 {
		if s.Damage().Files[id] > 0 {
			s.recordDamage(ctx, map[string]int{id: 0}, func(*Damage) {})
		}
		return
	}

	files, err := bucket{s.cfg.Objects, s.cfg.Cluster}.backupsSharing(ctx, id, damaged)
	if errors.Is(err, objectstore.ErrNotFound) { // its files were missing because it has been pruned
		return
	}
	if err != nil {
		s.cfg.Logger.Warn().Err(err).Msg("failed to find the other backups that share the damaged files")
		files = map[string]int{id: len(damaged)}
	}
	s.recordDamage(ctx, files, func(d *Damage) { d.NeedsFull = true })
}

// backupsSharing returns how many of the named files of one backup each backup lists, if it lists any. It fails with
// objectstore.ErrNotFound if that backup does not exist.
func (b bucket) backupsSharing(ctx context.Context, id string, names []string) (map[string]int, error) {
	verified, err := b.manifest(ctx, id)
	if err != nil {
		return nil, err
	}

	names = slices.Sorted(slices.Values(names))
	isShared := map[objectstore.Checksum]bool{}
	for _, f := range verified.Files {
		if _, isNamed := slices.BinarySearch(names, f.Name); isNamed {
			isShared[f.Sum] = true
		}
	}

	backups, err := locate(ctx, b.store, b.cluster)
	if err != nil {
		return nil, err
	}
	files := map[string]int{}
	for _, at := range backups {
		m, err := b.manifest(ctx, at.id)
		if errors.Is(err, ErrBackup) || errors.Is(err, objectstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}

		for _, f := range m.Files {
			if isShared[f.Sum] {
				files[at.id]++
			}
		}
	}
	return files, nil
}

// reviewDamage updates the findings after the backup latest has been stored, and older ones have been pruned. A full backup
// has replaced the files that it shares with the damaged ones, so their other files decide whether they are intact now.
func (s *Service) reviewDamage(ctx context.Context, request Request, latest string) error {
	known := s.Damage()
	if len(known.Files) == 0 {
		return nil
	}

	b := bucket{s.cfg.Objects, s.cfg.Cluster}
	stored, err := b.manifest(ctx, latest)
	if err != nil {
		return err
	}
	check := fileCheck{meter: &meter{ctx: ctx, rate: request.Rate, report: request.Progress}, isIntact: map[objectstore.Checksum]bool{}}
	for _, f := range stored.Files {
		check.isIntact[f.Sum] = true
	}

	files := map[string]int{}
	for id := range known.Files {
		c, err := FromBucket(b.store, b.cluster+"/"+id)(ctx)
		switch {
		case errors.Is(err, ErrNoBackup):
			files[id], err = 0, nil
		case errors.Is(err, ErrBackup): // its manifest is damaged, which nothing repairs
			err = nil
		case err == nil && request.Full:
			files[id], err = check.countDamaged(c)
		}
		if err != nil {
			return err
		}
	}

	if len(files) > 0 || request.Full {
		s.recordDamage(ctx, files, func(d *Damage) { d.NeedsFull = d.NeedsFull && !request.Full })
	}
	return nil
}

// fileCheck reads the files of several backups in the bucket, and each only once.
type fileCheck struct {
	meter    *meter
	isIntact map[objectstore.Checksum]bool // of the files that need not be read
}

func (k *fileCheck) countDamaged(c *contents) (damaged int, _ error) {
	for _, f := range c.manifest.Files {
		if _, isKnown := k.isIntact[f.Sum]; !isKnown {
			k.meter.total += f.Size
			err := retryOutage(k.meter, func() error { return c.read(k.meter, io.Discard, f) })
			if err != nil && !errors.Is(err, ErrBackup) {
				return 0, err
			}
			k.isIntact[f.Sum] = err == nil
		}

		if !k.isIntact[f.Sum] {
			damaged++
		}
	}
	return damaged, nil
}
