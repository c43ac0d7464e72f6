package admin

import (
	"crypto/rand"
	"errors"
	"time"

	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Single sign-on takes two requests, between which the console visits the provider. The console keeps the
// secret of the flow in the tab's session storage. The broker keeps nothing and never redirects.

func listProviders(c *caller, _ *api.NoParameters) ([]api.Provider, error) {
	list := []api.Provider{}
	for _, issuer := range c.s.cfg.Issuers {
		if issuer.Label() != "" {
			list = append(list, api.Provider{Name: issuer.Name(), Label: issuer.Label()})
		}
	}
	return list, nil
}

// issuerOf returns the provider of a single sign-on.
func (s *Server) issuerOf(flow api.SSOFlow) (*oidc.Issuer, error) {
	if flow.RedirectURI == "" {
		return nil, rest.BadRequest("the body must be a JSON object with provider and redirect_uri")
	}
	for _, issuer := range s.cfg.Issuers {
		if issuer.Name() == flow.Provider && issuer.Label() != "" {
			return issuer, nil
		}
	}
	return nil, rest.ErrNotFound
}

func startSSO(c *caller, req *api.StartSSORequest) (*api.SSOStart, error) {
	issuer, err := c.s.issuerOf(req.Body)
	if err != nil {
		return nil, err
	}

	flow := oidc.Flow{Secret: rand.Text(), RedirectURI: req.Body.RedirectURI}
	address, err := issuer.AuthorizationURL(c.ctx, flow)
	if err != nil {
		return nil, err
	}
	return &api.SSOStart{URL: address, Secret: flow.Secret}, nil
}

// finishSSO exchanges the provider's authorization code for a console session, and responds like postSession.
func finishSSO(c *httpCaller, req *api.FinishSSORequest) error {
	issuer, err := c.s.issuerOf(req.Body.SSOFlow)
	if err != nil {
		return err
	}

	c.user, err = c.redeem(issuer, req.Body)
	c.recordLogin(err)
	if err != nil {
		return err
	}

	if err := c.markAuthenticated(); err != nil {
		return err
	}
	if err := c.requireRole(api.RoleManagement); err != nil {
		return err
	}
	return c.startSession()
}

// redeem exchanges the authorization code for a token, and logs in with the token.
func (c *httpCaller) redeem(issuer *oidc.Issuer, req api.SSOCallback) (users.Account, error) {
	token, err := c.exchangeCode(issuer, req)
	if err != nil {
		c.s.refused.Add(1)
		c.s.ssoLog.Warn().Err(err).Str("issuer", issuer.Name()).Stringer("peer", c.Remote).Msg("single sign-on failed")
		return users.Account{}, err
	}
	account, err := c.checkCredentials(auth.Credentials{Token: token})
	if errors.Is(err, errLoginFailed) {
		err = rest.Unauthorised("The broker refused the identity provider's token. The broker's log has the reason.")
	}
	return account, err
}

// Anyone can make the broker call the provider with a forged code. A failed call therefore keeps its slot
// for failedExchangePause, which limits such calls to 32 a second.
const (
	maxExchanges        = 8
	failedExchangePause = 250 * time.Millisecond
)

// exchangeCode asks the provider for the token in exchange for the code. At most maxExchanges calls run at a time, and
// client addresses take turns.
func (c *caller) exchangeCode(issuer *oidc.Issuer, req api.SSOCallback) (string, error) {
	ctx := c.ctx
	if err := c.s.ssoTurns.Acquire(ctx, auth.ClientAddr(c.Remote)); err != nil {
		return "", err
	}
	defer c.s.ssoTurns.Release()

	flow := oidc.Flow{Secret: req.Secret, RedirectURI: req.RedirectURI}
	token, err := issuer.Exchange(ctx, flow, oidc.Callback{Code: req.Code, State: req.State, Issuer: req.Issuer})
	if err != nil {
		time.Sleep(failedExchangePause) // also if the client has gone
	}
	return token, err
}
