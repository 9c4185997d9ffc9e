-- Completes the handshake of a WebSocket that changes between HTTP/1.1 and HTTP/2 (RFC 6455, 4; RFC 8441, 5).
local bit = require("bit")
local band, bor, bxor, rol, tobit = bit.band, bit.bor, bit.bxor, bit.rol, bit.tobit
local KEY, ACCEPT, METADATA = "sec-websocket-key", "sec-websocket-accept", "weft.websocket"

local function bytes(words)
  local text = ""
  for _, word in ipairs(words) do
    for shift = 8, 32, 8 do text = text .. string.char(band(rol(word, shift), 255)) end
  end
  return text
end

-- RFC 3174
local function sha1(text)
  text = text .. "\128" .. string.rep("\0", (55 - #text) % 64) .. bytes({ 0, #text * 8 })
  local hash = { 0x67452301, 0xEFCDAB89, 0x98BADCFE, 0x10325476, 0xC3D2E1F0 }
  for block = 1, #text, 64 do
    local w, a, b, c, d, e = {}, unpack(hash)
    for i = 0, 79 do
      if i < 16 then
        local p, q, r, s = text:byte(block + 4 * i, block + 4 * i + 3)
        w[i] = bor(rol(p, 24), rol(q, 16), rol(r, 8), s)
      else
        w[i] = rol(bxor(w[i - 3], w[i - 8], w[i - 14], w[i - 16]), 1)
      end
      local f
      if i < 20 then f = bxor(d, band(b, bxor(c, d))) + 0x5A827999
      elseif i < 40 then f = bxor(b, c, d) + 0x6ED9EBA1
      elseif i < 60 then f = bor(band(b, c), band(d, bor(b, c))) + 0x8F1BBCDC
      else f = bxor(b, c, d) + 0xCA62C1D6 end
      a, b, c, d, e = tobit(rol(a, 5) + f + e + w[i]), a, rol(b, 30), c, d
    end
    for i, word in ipairs({ a, b, c, d, e }) do hash[i] = tobit(hash[i] + word) end
  end
  return bytes(hash)
end

function envoy_on_request(handle)
  local key = handle:headers():get(KEY)
  if key then
    handle:streamInfo():dynamicMetadata():set(METADATA, "key", key)
  else
    local nonce = {}
    for i = 1, 4 do nonce[i] = math.random(0, 0xFFFFFFFF) end
    handle:headers():add(KEY, handle:base64Escape(bytes(nonce)))
  end
end

function envoy_on_response(handle)
  local headers, client = handle:headers(), handle:streamInfo():dynamicMetadata():get(METADATA)
  if headers:get(":status") ~= "101" then return end
  if not client then
    headers:remove(ACCEPT)
  elseif not headers:get(ACCEPT) then
    headers:add(ACCEPT, handle:base64Escape(sha1(client.key .. "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")))
  end
end
