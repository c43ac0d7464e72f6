package problem

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxNamedBackups limits the IDs in a problem of the kind DamagedBackup.
const maxNamedBackups = 10

// ofDamagedBackups names the backups in the bucket that a verification has found damaged. That is an error until an intact
// backup has been made.
func (s *Service) ofDamagedBackups(context.Context) []Problem {
	damage := s.broker.Backups.Damage()
	if len(damage.Files) == 0 {
		return nil
	}

	ids := slices.Sorted(maps.Keys(damage.Files))
	slices.Reverse(ids)
	names := strings.Join(ids[:min(len(ids), maxNamedBackups)], ", ")
	if len(ids) > maxNamedBackups {
		names += fmt.Sprintf(" and %d older ones", len(ids)-maxNamedBackups)
	}

	p := Problem{
		Kind:     DamagedBackup,
		Severity: errorIf(damage.NeedsFull),
		Name:     ids[0],
		Since:    damage.Found,
		Title:    "A backup is damaged",
		Message:  fmt.Sprintf("These backups have missing or corrupt files, and cannot be restored: %s.", names),
		Advice:   "Run `trivium backup --bucket --full`. It stores all files again, which also repairs the backups that share them.",
	}
	if !damage.NeedsFull {
		p.Advice = "A newer backup is intact, but lacks those files. The damaged ones are deleted as newer backups replace them."
	}
	return []Problem{p}
}
