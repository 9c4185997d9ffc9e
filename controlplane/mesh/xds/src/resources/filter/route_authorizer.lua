-- Asks the HTTP authorization service of a route. The built-in proxy does the same in `request/route_check.rs`.

local HOP_HEADERS = {
  ["connection"] = true, ["content-length"] = true, ["expect"] = true, ["keep-alive"] = true, ["te"] = true,
  ["transfer-encoding"] = true, ["upgrade"] = true, ["host"] = true,
}
local METADATA = "weft.authorizer"

local function is_end_to_end(name)
  return name:sub(1, 1) ~= ":" and not HOP_HEADERS[name]
end

-- Whether a list such as "x-user,x-auth-*" has a name.
local function is_listed(list, name)
  for item in list:gmatch("[^,]+") do
    local prefix = item:match("^(.*)%*$")
    if item == name or (prefix and name:sub(1, #prefix) == prefix) then
      return true
    end
  end
  return false
end

local function as_list(values)
  return type(values) == "table" and values or { values }
end

local function variables_of(headers)
  local authority = headers:get(":authority")
  local path = headers:get(":path")
  return {
    method = headers:get(":method"),
    scheme = headers:get("x-forwarded-proto") == "https" and "https" or "http",
    authority = authority,
    host = (authority:gsub(":%d*$", "")),
    path = path,
    escaped_path = (path:gsub("[^%w%-%._~]", function(byte) return ("%%%02X"):format(byte:byte()) end)),
  }
end

local function expand(template, variables)
  return (template:gsub("{([%l_]+)}", variables))
end

local function check_of(handle, settings, variables)
  local check = {}
  for name, value in pairs(handle:headers()) do
    local is_withheld = name:find("_") or name:find("^ssl%-client%-") or name == "accept-encoding" or name == "forwarded"
    if is_end_to_end(name) and not is_withheld then
      check[name] = check[name] or {}
      table.insert(check[name], value)
    end
  end

  local method = variables.method
  local url = expand("{scheme}://{authority}{path}", variables)
  local client = handle:streamInfo():downstreamRemoteAddress():gsub(":%d+$", ""):gsub("[%[%]]", "")
  check[":method"] = settings.is_forward_auth and "GET" or method
  check[":authority"] = expand(settings.host, variables)
  check[":path"] = expand(settings.path, variables)
  check["content-length"] = "0"
  check["x-forwarded-method"] = method
  check["x-forwarded-proto"] = variables.scheme
  check["x-forwarded-host"] = variables.authority
  check["x-forwarded-uri"] = variables.path
  check["x-forwarded-for"] = client
  check["x-real-ip"] = client
  check["x-original-method"] = method
  check["x-original-uri"] = variables.path
  check["x-original-url"] = url
  check["x-auth-request-redirect"] = variables.path

  -- A listener that asks for certificates accepts only valid ones.
  local tls = handle:streamInfo():downstreamSslConnection()
  if tls and tls:peerCertificatePresented() then
    check["ssl-client-verify"] = "SUCCESS"
    check["ssl-client-subject-dn"] = tls:subjectPeerCertificate()
    check["ssl-client-issuer-dn"] = tls:issuerPeerCertificate()
    check["ssl-client-cert"] = tls:urlEncodedPemEncodedPeerCertificate()
  end
  return check
end

local function approve(handle, settings, answer)
  local headers = handle:headers()
  local forged = {}
  for name in pairs(headers) do
    local is_credential = name == "authorization" or name == "cookie"
    local is_replaced = answer[name] or settings.is_forward_auth or not is_credential
    local is_reserved = is_listed(settings.headers:gsub("_", "-"), (name:gsub("_", "-")))
    if is_end_to_end(name) and is_reserved and is_replaced then
      table.insert(forged, name)
    end
  end
  for _, name in ipairs(forged) do
    headers:remove(name)
  end

  local for_client = {}
  for name, values in pairs(answer) do
    for _, value in ipairs(is_end_to_end(name) and as_list(values) or {}) do
      if is_listed(settings.headers, name) then
        headers:add(name, value)
      end
      if is_listed(settings.client_headers, name) then
        table.insert(for_client, name .. ":" .. value)
      end
    end
  end
  handle:streamInfo():dynamicMetadata():set(METADATA, "for_client", table.concat(for_client, "\n"))
end

-- Returns the headers and the body of a refusal, or nothing if the request is allowed.
local function decide(handle)
  local settings = {}
  for name, value in pairs(handle:filterContext()) do
    settings[name] = value
  end

  local variables = variables_of(handle:headers())
  local options = { timeout_ms = settings.timeout_ms, return_duplicate_headers = true, send_xff = false }
  local answer, body = handle:httpCall(settings.cluster, check_of(handle, settings, variables), nil, options)

  local status = tonumber(answer[":status"])
  -- If a check has the content type of gRPC, a proxy on its way reports an error with status 200.
  if status >= 500 or answer["grpc-status"] then
    return { [":status"] = "503" }
  end
  if status == 200 or (settings.is_forward_auth and status < 300) then
    return approve(handle, settings, answer)
  end
  if status == 401 and settings.sign_in_url ~= "" then
    return { [":status"] = "302", location = expand(settings.sign_in_url, variables), ["set-cookie"] = answer["set-cookie"] }
  end

  local refusal = { [":status"] = answer[":status"] }
  for name, values in pairs(answer) do
    if is_end_to_end(name) and name ~= "x-weft-rule" then
      refusal[name] = values
    end
  end
  return refusal, body
end

function envoy_on_request(handle)
  -- After an error in a script, Envoy would forward the request.
  local has_decided, refusal, body = pcall(decide, handle)
  if not has_decided then
    handle:logErr(tostring(refusal))
    handle:respond({ [":status"] = "503" })
  elseif refusal then
    handle:respond(refusal, body)
  end
end

function envoy_on_response(handle)
  local stored = handle:streamInfo():dynamicMetadata():get(METADATA)
  for name, value in (stored and stored.for_client or ""):gmatch("([^:\n]+):([^\n]*)") do
    handle:headers():add(name, value)
  end
end
