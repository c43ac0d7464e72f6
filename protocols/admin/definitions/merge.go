package definitions

import (
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Merge returns nil unless the file has objects of several tenants. Call it before the file is planned.
func (f *File) Merge() *api.Merge {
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
	return &api.Merge{Tenants: slices.Sorted(maps.Keys(tenants)), Users: len(f.Users)}
}
