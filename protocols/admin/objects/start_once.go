package objects

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// keyedNameLength is how many characters of a hash the name of a transfer has.
const keyedNameLength = 12

// nameByKey replaces the random part of the name of a move, redrive or replay, if its request has an idempotency key. req is
// the whole request. A repeat of it then has the name of the first shovel, which shovel.Service.Put does not replace. Another
// user, or another request with the same key, gets another name.
func nameByKey(c *request.Caller, spec *shovel.Spec, once api.StartOnce, req any) {
	if once.IdempotencyKey == "" {
		return
	}

	identity, _ := json.Marshal([]any{c.User.Name, req}) // it was decoded from a request
	sum := sha256.Sum256(identity)
	kind, _, _ := strings.Cut(spec.Name, "-")
	spec.Name = kind + "-" + strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:keyedNameLength])
}
