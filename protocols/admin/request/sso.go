package request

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

func listProviders(c *Caller, _ *api.NoParameters) ([]api.Provider, error) {
	list := []api.Provider{}
	for _, issuer := range c.Config.Issuers {
		if issuer.Label() != "" {
			list = append(list, api.Provider{Name: issuer.Name(), Label: issuer.Label()})
		}
	}
	return list, nil
}

// issuerOf returns the provider of a single sign-on.
func (s *Backend) issuerOf(flow api.SSOFlow) (*oidc.Issuer, error) {
	if flow.RedirectURI == "" {
		return nil, rest.BadRequest("the body must be a JSON object with provider and redirect_uri")
	}
	for _, issuer := range s.Config.Issuers {
		if issuer.Name() == flow.Provider && issuer.Label() != "" {
			return issuer, nil
		}
	}
	return nil, rest.ErrNotFound
}

func startSSO(c *Caller, req *api.StartSSORequest) (*api.SSOStart, error) {
	issuer, err := c.issuerOf(req.Body)
	if err != nil {
		return nil, err
	}

	flow := oidc.Flow{Secret: rand.Text(), RedirectURI: req.Body.RedirectURI}
	address, err := issuer.AuthorizationURL(c.Ctx, flow)
	if err != nil {
		return nil, err
	}
	return &api.SSOStart{URL: address, Secret: flow.Secret}, nil
}

// finishSSO exchanges the provider's authorization code for a console session, and responds like postSession.
func finishSSO(c *HTTPCaller, req *api.FinishSSORequest) error {
	issuer, err := c.issuerOf(req.Body.SSOFlow)
	if err != nil {
		return err
	}

	c.User, err = c.redeem(issuer, req.Body)
	c.recordLogin(err)
	if err != nil {
		return err
	}

	if err := c.markAuthenticated(); err != nil {
		return err
	}
	if err := c.RequireRole(api.RoleManagement); err != nil {
		return err
	}
	return c.startSession()
}

// redeem exchanges the authorization code for a token, and logs in with the token.
func (c *HTTPCaller) redeem(issuer *oidc.Issuer, req api.SSOCallback) (users.Account, error) {
	token, err := c.exchangeCode(issuer, req)
	if err != nil {
		c.Refused.Add(1)
		c.ssoLog.Warn().Err(err).Str("issuer", issuer.Name()).Stringer("peer", c.Remote).Msg("single sign-on failed")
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
func (c *Caller) exchangeCode(issuer *oidc.Issuer, req api.SSOCallback) (string, error) {
	ctx := c.Ctx
	if err := c.ssoTurns.Acquire(ctx, auth.ClientAddr(c.Remote)); err != nil {
		return "", err
	}
	defer c.ssoTurns.Release()

	flow := oidc.Flow{Secret: req.Secret, RedirectURI: req.RedirectURI}
	token, err := issuer.Exchange(ctx, flow, oidc.Callback{Code: req.Code, State: req.State, Issuer: req.Issuer})
	if err != nil {
		time.Sleep(failedExchangePause) // also if the client has gone
	}
	return token, err
}
