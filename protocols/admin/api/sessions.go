package api

// The operations for logins and the console's sessions.
var (
	GetWhoami = declare[NoParameters, *Whoami](sectionAccess, Declaration{
		Route:   "GET /api/whoami",
		Summary: "Get the user's name and tags",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Lenient: true,
		Columns: true,
	})

	GetSession = declare[NoParameters, *ConsoleSession](sectionAccess, Declaration{
		Route:   "GET /api/session",
		Summary: "Get the console's session",
		Role:    RoleManagement,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	LogIn = declare[NoParameters, *ConsoleSession](sectionAccess, Declaration{
		Route:   "POST /api/session",
		Summary: "Log in to the console",
		Role:    RoleManagement,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	LogOut = declare[NoParameters, NoContent](sectionAccess, Declaration{
		Route:   "DELETE /api/session",
		Summary: "Log out of the console",
		Role:    RoleManagement,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	ListProviders = declare[NoParameters, []Provider](sectionAccess, Declaration{
		Route:   "GET /sso/providers",
		Summary: "List the providers of single sign-on",
		Role:    RolePublic,
		Audit:   NotAudited,
		Needs:   NeedsNothing,
	})

	StartSSO = declare[StartSSORequest, *SSOStart](sectionAccess, Declaration{
		Route:   "POST /sso/start",
		Summary: "Start a single sign-on",
		Role:    RolePublic,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
		MaxBody: ssoBody,
	})

	FinishSSO = declare[FinishSSORequest, *ConsoleSession](sectionAccess, Declaration{
		Route:   "POST /sso/finish",
		Summary: "Finish a single sign-on, and log in to the console",
		Role:    RolePublic,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
		MaxBody: ssoBody,
	})

	GetAllowed = declare[AllowedRequest, []bool](sectionAccess, Declaration{
		Route:   "GET /api/allowed",
		Summary: "Test the user's own permissions",
		Role:    RoleManagement,
		Audit:   NotAudited,
	})
)

// ssoBody limits the request bodies of single sign-on, in bytes. It is small because these requests need no login.
const ssoBody = 16 << 10

// StartSSORequest asks for the address of a provider's login page.
type StartSSORequest struct {
	Body SSOFlow
}

// SSOFlow identifies a single sign-on.
type SSOFlow struct {
	Provider    string `json:"provider"`
	RedirectURI string `json:"redirect_uri"`
}

// SSOStart says where the browser goes next.
type SSOStart struct {
	Secret string `json:"secret"` // the client keeps it until the provider has answered
	URL    string `json:"url"`
}

// FinishSSORequest exchanges a provider's answer for a console session.
type FinishSSORequest struct {
	Body SSOCallback
}

// SSOCallback holds the parameters with which the provider has redirected the browser.
type SSOCallback struct {
	SSOFlow
	Secret string `json:"secret"`
	Code   string `json:"code"`
	State  string `json:"state"`
	Issuer string `json:"iss"`
}

// Provider is an identity provider that offers single sign-on.
type Provider struct {
	Name  string `json:"name"`
	Label string `json:"label"`
}

// AllowedRequest asks which permissions the user has.
type AllowedRequest struct {
	// Checks is a JSON array of tenant, permission, kind and name, such as ["/","read","queue","orders"].
	Checks []string `query:"check"`
}

// Whoami describes the user of a request.
type Whoami struct {
	Name string   `json:"name"`
	Tags []string `json:"tags"`
}

// ConsoleSession is the response of GET and POST /api/session.
type ConsoleSession struct {
	Name      string   `json:"name"`
	Tags      []string `json:"tags"`
	CSRFToken string   `json:"csrf_token,omitempty"`
}
