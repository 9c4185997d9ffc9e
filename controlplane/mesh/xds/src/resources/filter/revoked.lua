-- Whether a certificate's subject names one of `holders`, a string of sorted keys with 8 bytes each.
local holders = ...
local find, sub, gsub, char, floor = string.find, string.sub, string.gsub, string.char, math.floor

-- A compiler needs executable memory, which a hardened service may be denied.
jit.off()

-- Free the source of the script that has passed the holders.
collectgarbage()

local function to_byte(digits)
  return char(tonumber(digits, 16))
end

function envoy_match(name)
  local _, before = find(name, "OU=", 1, true)
  if not before then
    return false
  end

  local wanted = gsub(sub(name, before + 1, before + 16), "%x%x", to_byte)
  local low, high = 1, #holders / 8
  while low <= high do
    local middle = floor((low + high) / 2)
    local key = sub(holders, middle * 8 - 7, middle * 8)
    if key == wanted then
      return true
    elseif key < wanted then
      low = middle + 1
    else
      high = middle - 1
    end
  end
  return false
end
