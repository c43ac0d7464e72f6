package metasvc

import (
	"github.com/cespare/xxhash/v2"
)

// Checksum returns the XXH64 of the state's checkpoint encoding and the index of the last
// applied command. Replicas at the same index have the same checksum.
func (c *Catalog) Checksum() (index, sum uint64, err error) {
	v := c.view.Load()
	h := xxhash.New()
	if err := v.state.Write(h); err != nil {
		return 0, 0, err
	}
	return v.index, h.Sum64(), nil
}
