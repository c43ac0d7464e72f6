package cluster

import (
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// nodeID returns the ID of a node that is named with or without the prefix of NodeName.
func nodeID(name string) string {
	if id, ok := strings.CutPrefix(name, request.NodeName("")); ok && id != "" {
		return id
	}
	return name
}

func getLogLevel(c *request.Caller, req *api.NodePath) ([]api.LogLevel, error) {
	levels, missing, err := c.Status.LogLevels(c.Ctx, nodeID(req.Node), "")
	if err != nil {
		return nil, err
	}
	list := []api.LogLevel{}
	for _, l := range levels {
		list = append(list, api.LogLevel{Node: l.Node, Level: l.Level})
	}
	for _, node := range missing {
		list = append(list, api.LogLevel{Node: node, Level: "unknown"})
	}
	return list, nil
}

// putLogLevel sets the level in the body, or the level of each node if the body is a list in the format that
// getLogLevel returns.
func putLogLevel(c *request.Caller, req *api.PutLogLevelRequest) (api.NoContent, error) {
	if req.Items == nil {
		return api.NoContent{}, setLogLevel(c, nodeID(req.Node), req.Body.Level)
	}

	for _, item := range req.Items {
		if item.Node == "" || (req.Node != "" && nodeID(item.Node) != nodeID(req.Node)) {
			return api.NoContent{}, rest.BadRequest("each element needs a node, which must be that of the path if it has one")
		}
	}
	for _, item := range req.Items {
		if err := setLogLevel(c, nodeID(item.Node), item.Level); err != nil {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}

// setLogLevel sets the level of a node, or of all nodes if node is empty. It fails with 503 if a node did not answer;
// the others then have the new level.
func setLogLevel(c *request.Caller, node, level string) error {
	if level == "" {
		return rest.BadRequest(`expected a body such as {"level": "debug"}`)
	}

	_, missing, err := c.Status.LogLevels(c.Ctx, node, level)
	if err != nil {
		return err
	}

	c.Audit(request.Fields{"log_level": level})
	if len(missing) == 0 {
		return nil
	}

	reason := "these nodes did not answer and may have their old log level: " + strings.Join(missing, ", ")
	if node == "" {
		reason += "; the others have the new one"
	}
	return rest.Unavailable(reason)
}
