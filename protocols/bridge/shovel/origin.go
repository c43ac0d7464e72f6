package shovel

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Origin is where a dead letter came from, and so where a redrive returns it.
type Origin struct {
	Name     string
	IsShovel bool // the dead letter goes to the target of the shovel Name, and not to a queue
}

// OriginOf returns the origin that the headers of a record name. It does not check that the origin still exists or may be
// written to. ok is false if the record is no dead letter.
func OriginOf(v *kernel.View) (origin Origin, ok bool) {
	if name, isMarked := reserved(v, headerOrigin); isMarked {
		return Origin{Name: string(name), IsShovel: true}, true
	}
	death, died := lastDeath(v)
	return Origin{Name: strings.Clone(death.Queue)}, died
}
