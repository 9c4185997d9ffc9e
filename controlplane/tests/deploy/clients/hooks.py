"""Hooks of schemathesis. Consul, and therefore weft, answers 500 to many invalid requests: a 500 is accepted if its
body has a reason. A panic closes the connection, which schemathesis reports as an error."""
import os
import uuid

import schemathesis


@schemathesis.hook
def map_query(context, query):
    """Removes the parameters that make a request wait, and `dc` and `token`, with which it reaches no handler."""
    removed = ("index", "wait", "enforced", "cut", "dc", "token")
    return {name: value for name, value in (query or {}).items() if name not in removed}


@schemathesis.hook
def before_call(context, case, kwargs):
    """IDs from answers are drawn again. A run that changed its own token would get nothing but 403 afterwards."""
    accessor = (case.path_parameters or {}).get("accessor_id")
    if accessor and f'"{accessor}"' in os.environ["OWN_TOKEN"]:
        case.path_parameters["accessor_id"] = str(uuid.uuid4())


@schemathesis.serializer("application/pem-certificate-chain")
def certificate_chain(context, value):
    """Sends the generated value as the text of a certificate chain."""
    return value if isinstance(value, bytes) else str(value).encode(errors="replace")


@schemathesis.check
def has_reason(context, response, case):
    if response.status_code >= 400 and response.status_code != 404:
        assert response.text.strip(), f"status {response.status_code} with an empty body, expected a reason"


@schemathesis.check
def is_problem_of_caller(context, response, case):
    is_health_report = "x-consul-reason" in response.headers or case.path == "/v1/operator/autopilot/health"
    if response.status_code < 400 or (is_health_report and response.status_code in (429, 503)):
        return
    assert response.headers.get("content-type") == ["application/problem+json"], "expected a problem"
    assert response.status_code < 500, "a fault of the server"
