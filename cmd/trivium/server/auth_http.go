package server

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel/control/users/httpauth"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// appendHTTPBackend appends the HTTP backend to a chain of authenticators, if the backend is configured. The backend
// handles every password that reaches it, so it must be last.
func (p *process) appendHTTPBackend(chain []auth.Link) ([]auth.Link, error) {
	settings := &p.config.AuthHTTP
	if settings.UserPath == "" {
		return chain, nil
	}

	cfg, err := settings.Load()
	if err != nil {
		return nil, fmt.Errorf("auth_http.ca_file: %w", err)
	}

	cfg.Log = p.log
	// The backend must outlive p.ctx. Clients keep working while the node drains, and would otherwise be refused.
	backend, err := httpauth.New(context.WithoutCancel(p.ctx), cfg)
	if err != nil {
		return nil, fmt.Errorf("auth_http: %w", err)
	}
	return append(chain, auth.Link{
		Name:          settings.Name,
		Authenticator: backend,
		Allow:         auth.Allowed{Tenants: settings.Tenants, Tags: settings.Tags},
	}), nil
}
