package definitions

import (
	"maps"
	"slices"
)

// Merge describes what an import into one tenant does with a file of the whole broker.
type Merge struct {
	Tenants []string `json:"tenants"` // the file's tenants, whose objects all go into the one tenant
	Users   int      `json:"users"`   // the file's users, which are left out
}

// Merge returns nil unless the file has objects of several tenants. Call it before the file is planned.
func (f *File) Merge() *Merge {
	tenants := map[string]bool{}
	for _, section := range objectSections {
		if section == "vhosts" || slices.Contains(brokerSections, section) {
			continue
		}
		for _, element := range field(f, section).Seq2() {
			tenants[field(element.Addr().Interface(), "vhost").String()] = true
		}
	}

	delete(tenants, "")
	if len(tenants) < 2 {
		return nil
	}
	return &Merge{Tenants: slices.Sorted(maps.Keys(tenants)), Users: len(f.Users)}
}
