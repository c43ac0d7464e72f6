package admin

import (
	"context"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func diffDefinitions(c *httpCaller, req *api.CompareRequest) error {
	return c.withChanges(&req.DiffRequest, req.KeepOmitted, func(changes *definitions.Changes) error {
		return c.Respond(&changes.Comparison)
	})
}

// applyDefinitions changes the cluster to match a definitions file. It compares the two again first, because the
// cluster may have changed since the client has seen the plan.
func applyDefinitions(c *httpCaller, req *api.ApplyRequest) error {
	return c.withChanges(&req.DiffRequest, false, func(changes *definitions.Changes) error {
		if err := changes.Refusal(); err != nil {
			return rest.BadRequest("nothing was changed: " + err.Error())
		}
		if changes.Confirmation != "" && req.Confirmation != changes.Confirmation {
			reason := "nothing was changed, because changes with a risk are not confirmed, " +
				"or are no longer those that were; compare the file again"
			return rest.NewError(http.StatusConflict, "conflict", reason)
		}

		if err := c.withoutTimeout(changes.Apply); err != nil {
			return err
		}
		return c.Respond(&changes.Comparison)
	})
}

// withChanges calls fn with the comparison of the request's file with the cluster.
func (c *httpCaller) withChanges(req *api.DiffRequest, keepOmitted bool, fn func(*definitions.Changes) error) error {
	options := definitions.Options{
		Caller:      c.user.Identity(""),
		Configured:  c.s.cfg.Configured,
		KeepOmitted: keepOmitted,
		Stored:      storedObjects{c.caller},
		Connect:     c.connectAsOperator,
	}
	if req.Prune != "" {
		options.Prune = strings.Split(req.Prune, ",")
	}

	return c.withDefinitions(req.VHost, func(f *definitions.File) error {
		var changes *definitions.Changes
		err := c.withoutTimeout(func(ctx context.Context, _ definitions.Importer) (err error) { // checking passwords takes long
			changes, err = definitions.Compare(ctx, c.s.definitions, f, options)
			return err
		})
		if err != nil {
			return err
		}

		c.Audit(fields{"prune": req.Prune, "changes": len(changes.Changes), "problems": len(changes.Problems)})
		return fn(changes)
	})
}
