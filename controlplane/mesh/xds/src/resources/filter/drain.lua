-- The trust domain and the datacenter in a SPIFFE ID.
local function cluster(ids)
  local domain, datacenter = (ids[1] or ""):match("^spiffe://([^/]+)/.*/dc/([^/]+)/")
  return domain and domain .. "/" .. datacenter
end

function envoy_on_request(request)
  local info = request:streamInfo()
  local tls = info:downstreamSslConnection()
  if tls and cluster(tls:uriSanPeerCertificate()) ~= cluster(tls:uriSanLocalCertificate()) then
    info:drainConnectionUponCompletion()
  end
end
