package objects

import (
	"context"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func diffDefinitions(c *request.HTTPCaller, req *api.CompareRequest) error {
	return withChanges(c, &req.DiffRequest, req.KeepOmitted, func(changes *definitions.Changes) error {
		return c.Respond(&changes.DefinitionsComparison)
	})
}

// applyDefinitions changes the cluster to match a definitions file. It compares the two again first, because the
// cluster may have changed since the client has seen the plan.
func applyDefinitions(c *request.HTTPCaller, req *api.ApplyRequest) error {
	return withChanges(c, &req.DiffRequest, false, func(changes *definitions.Changes) error {
		if err := changes.Refusal(); err != nil {
			return rest.BadRequest("nothing was changed: " + err.Error())
		}
		if changes.Confirmation != "" && req.Confirmation != changes.Confirmation {
			reason := "nothing was changed, because changes with a risk are not confirmed, " +
				"or are no longer those that were; compare the file again"
			return rest.NewError(http.StatusConflict, "conflict", reason)
		}

		if err := withoutTimeout(c, changes.Apply); err != nil {
			return err
		}
		return c.Respond(&changes.DefinitionsComparison)
	})
}

// withChanges calls fn with the comparison of the request's file with the cluster.
func withChanges(c *request.HTTPCaller, req *api.DiffRequest, keepOmitted bool, fn func(*definitions.Changes) error) error {
	options := definitions.Options{
		Caller:      c.User.Identity(""),
		Configured:  c.Config.Configured,
		KeepOmitted: keepOmitted,
		Stored:      StoredObjects{Caller: c.Caller},
	}
	if req.Prune != "" {
		options.Prune = strings.Split(req.Prune, ",")
	}

	return withDefinitions(c, req.VHost, func(f *definitions.File) error {
		var changes *definitions.Changes
		err := withoutTimeout(c, func(ctx context.Context, _ definitions.Importer) (err error) { // checking passwords takes long
			changes, err = definitions.Compare(ctx, c.Definitions, f, options)
			return err
		})
		if err != nil {
			return err
		}

		c.Audit(request.Fields{"prune": req.Prune, "changes": len(changes.Changes), "problems": len(changes.Problems)})
		return fn(changes)
	})
}
