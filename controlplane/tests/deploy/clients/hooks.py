"""Hooks of schemathesis. Consul, and therefore weft, answers 500 to many invalid requests: a 500 is accepted if its
body has a reason. A panic closes the connection, which schemathesis reports as an error."""
import schemathesis


@schemathesis.hook
def map_query(context, query):
    """Removes the parameters that make a request wait, and `dc`: there is one datacenter."""
    removed = ("index", "wait", "enforced", "cut", "dc")
    return {name: value for name, value in (query or {}).items() if name not in removed}


@schemathesis.serializer("application/pem-certificate-chain")
def certificate_chain(context, value):
    """Sends the generated value as the text of a certificate chain."""
    return value if isinstance(value, bytes) else str(value).encode(errors="replace")


@schemathesis.check
def has_reason(context, response, case):
    if response.status_code >= 400 and response.status_code != 404:
        assert response.text.strip(), f"status {response.status_code} with an empty body, expected a reason"
